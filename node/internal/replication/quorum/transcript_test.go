package quorum

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/receipt"
	"kai/node/internal/wire/flight"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// TestTranscripts runs the commands of each file in testdata, which start with "> ", and compares what happens with
// the file's indented lines. All other lines are narration.
func TestTranscripts(t *testing.T) {
	for _, name := range []string{"set", "rival_cas", "takeover"} {
		t.Run(name, func(t *testing.T) {
			path := "testdata/" + name + ".txt"
			file, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			want := strings.Split(string(file), "\n")
			bubble(t, func(t *testing.T) { got = newScript(t).play(want) })
			if os.Getenv("UPDATE_DOCS") != "" {
				if err := os.WriteFile(path, []byte(strings.Join(got, "\n")), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			got, want = append(got, "(end of file)"), append(want, "(end of file)")
			for i := range want {
				if got[i] != want[i] {
					t.Fatalf("%s:%d differs from what the code does.\nfile: %s\ncode: %s\nIf the change is intended, "+
						"run UPDATE_DOCS=1 go test -run Transcripts ./node/internal/replication/quorum, "+
						"and review the narration.",
						path, i+1, want[i], got[i])
				}
			}
		})
	}
}

// script is a cluster of three nodes in which a message arrives, or time passes, only when a command says so.
type script struct {
	*rig
	start   uint64      // the tick before the first stamp
	answers chan string // to clients
	heard   []string
	tickets []uint64    // the random IDs, in order of appearance
	ended   atomic.Bool // messages no longer wait, so that a failed script leaves no goroutine blocked

	mu       sync.Mutex
	lines    []string
	inFlight []envelope // oldest first
}

// envelope is a request or a reply on its way. Its route has the form "A->B".
type envelope struct {
	route, text string
	arrive      func()
}

type completionFunc func(*message.Call)

func (f completionFunc) Done(call *message.Call) { f(call) }

func newScript(t *testing.T) *script {
	s := &script{rig: newRig(t, 3, majority), start: record.Ticks(wall()) - 1, answers: make(chan string, 8)}
	for _, nd := range s.nodes {
		nd.opts.Hinter = s
		for _, w := range nd.wires {
			w.setHook(func(call *message.Call) message.Status { return s.send(nd, w, call.Keep()) })
		}
	}
	return s
}

// play returns the lines of a transcript, with new output below each command.
func (s *script) play(lines []string) []string {
	for _, line := range lines {
		if !strings.HasPrefix(line, "    ") {
			s.print("%s", line)
		}
		if command, ok := strings.CutPrefix(line, "> "); ok {
			s.run(strings.Fields(command))
			s.settle()
		}
	}
	played := slices.Clone(s.lines)
	if len(s.inFlight) > 0 {
		s.t.Errorf("the script never delivers %s %s", s.inFlight[0].route, s.inFlight[0].text)
	}
	s.ended.Store(true)
	s.deliver("all")
	return played
}

func (s *script) run(words []string) {
	node := func(name string) int { return slices.Index(ids, ring.NodeID(strings.ToLower(name))) }
	switch args := words[1:]; words[0] {
	case "client": // NODE set KEY VALUE, NODE cas KEY VALUE TOKEN, or NODE incr KEY
		op := record.Op{Kind: record.Incr, Key: []byte(args[2]), Delta: 1}
		if args[1] != "incr" {
			op = record.Op{Kind: record.Set, Key: op.Key, Value: []byte(args[3])}
		}
		if args[1] == "cas" {
			var ticks uint64
			var issuer string
			if _, err := fmt.Sscanf(args[4], "%d%s", &ticks, &issuer); err != nil {
				s.t.Errorf("%q is not a version such as 2A: %v", args[4], err)
			}
			op.Kind, op.CAS = record.CompareAndSwap, record.NewStamp(s.start+ticks, uint16(node(issuer)))
		}
		go func() {
			res := s.do(node(args[0]), op)
			s.answers <- fmt.Sprintf("client at %s hears %s for %q", args[0], resultText(res), s.opText(op))
		}()
	case "deliver": // ROUTE..., or all
		for _, route := range args {
			s.deliver(route)
		}
	case "wait": // DURATION
		d, err := time.ParseDuration(args[0])
		if err != nil {
			s.t.Error(err)
		}
		time.Sleep(d)
	case "disconnect": // NODE NODE
		s.nodes[node(args[0])].wires[node(args[1])].sick.Store(true)
		s.nodes[node(args[1])].wires[node(args[0])].sick.Store(true)
	case "promise": // NODE KEY: what KeepPromises does for the partition of the key
		nd := s.nodes[node(args[0])]
		p, g := nd.group(ring.Hash([]byte(args[1])))
		go nd.renewWide(&(*nd.wides.parts.Load())[p], p, g)
	case "zones": // puts each node into a zone of its own
		for _, nd := range s.nodes {
			for i, other := range s.nodes {
				nd.opts.Pace.Node(other.id).Zone.Store(uint64(i + 1))
			}
		}
	case "summary":
		for _, answer := range s.heard {
			s.print("    %s", answer)
		}
		for _, nd := range s.nodes {
			for _, key := range slices.Sorted(maps.Keys(nd.disk.records)) {
				s.print("    %s holds %s %s", nodeText(nd.id), key, s.stateText([]byte(key), nd.disk.records[key]))
			}
		}
	default:
		s.t.Errorf("unknown command %q", words[0])
	}
}

// settle waits until every goroutine is blocked. It prints the clients' answers only then, to fix their position.
func (s *script) settle() {
	for synctest.Wait(); len(s.answers) > 0; {
		s.heard = append(s.heard, <-s.answers)
		s.print("    %s", s.heard[len(s.heard)-1])
	}
}

// deliver lets the oldest message of a route arrive. With "all", it continues until no message is in flight.
func (s *script) deliver(route string) {
	for route == "all" && len(s.inFlight) > 0 {
		s.deliver(s.inFlight[0].route)
	}
	if i := slices.IndexFunc(s.inFlight, func(e envelope) bool { return e.route == route }); i >= 0 {
		e := s.inFlight[i]
		s.inFlight = slices.Delete(s.inFlight, i, i+1)
		s.print("    %s  %s", e.route, e.text)
		e.arrive()
		s.settle()
	} else if route != "all" {
		s.t.Errorf("the script delivers %s after line %d, but no such message is in flight", route, len(s.lines))
	}
}

// send takes a request from a coordinator, and later takes its reply.
func (s *script) send(from *node, w *wire, call *message.Call) message.Status {
	request, sender := call.Request, call.Completion
	if !w.Healthy() {
		s.print("    %s-x%s  %s", nodeText(from.id), nodeText(w.to.id), s.requestText(&request))
		return message.Unreachable
	}
	call.Completion = completionFunc(func(answer *message.Call) {
		rep := answer.Reply
		rep.Record, rep.Items = slices.Clone(rep.Record), slices.Clone(rep.Items)
		back := &message.Call{Reply: rep, Index: answer.Index}
		s.post(w.to, from, s.replyText(&request, &rep), func() { sender.Done(back) })
	})
	s.post(from, w.to, s.requestText(&request), func() { w.pass(call) })
	return taken
}

// post puts a message in flight. One between a coordinator and its own replica arrives at once, as in a real node.
func (s *script) post(from, to *node, text string, arrive func()) {
	route := fmt.Sprintf("%s->%s", nodeText(from.id), nodeText(to.id))
	if from == to || s.ended.Load() {
		s.print("    %s  %s", route, text)
		arrive()
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight = append(s.inFlight, envelope{route, text, arrive})
}

// Missed implements Hinter.
func (s *script) Missed(_ ring.Partition, peer ring.NodeID, key []byte, _ flight.Context) {
	s.print("    hint queued: %s has missed a write of %s", nodeText(peer), key)
}

func (s *script) print(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lines = append(s.lines, fmt.Sprintf(format, args...))
}

func (s *script) requestText(q *message.Request) string {
	switch q.Kind {
	case message.Mutate:
		ticket, _ := receipt.ParseTicket(q.Items)
		if !slices.Contains(s.tickets, ticket.ID) {
			s.tickets = append(s.tickets, ticket.ID)
		}
		number := slices.Index(s.tickets, ticket.ID) + 1
		return fmt.Sprintf("mutate %q; ticket %d, takeover=%t", s.opText(q.Op), number, ticket.Takeover)
	case message.Prepare:
		return fmt.Sprintf("prepare %s at ballot %s", q.Key, s.stampText(q.Ballot.Stamp))
	case message.Vote:
		return "vote for ballot " + s.stampText(q.Ballot.Stamp)
	case message.PrepareAll:
		return "prepare_all at ballot " + s.stampText(q.Ballot.Stamp)
	case message.Accept:
		return fmt.Sprintf("accept %s %s; promise %s%s", q.Key, s.stateText(q.Key, q.Record),
			s.stampText(q.Next.Stamp), s.receiptsText(receipt.History{record.PeekVersion(q.Record): q.Items}))
	}
	return fmt.Sprintf("%s %s", q.Kind, q.Key)
}

func (s *script) replyText(q *message.Request, rep *message.Reply) string {
	text := fmt.Sprintf("%s %s", q.Kind, rep.Status)
	switch {
	case rep.Status == message.Nack:
		return text + ": outbid by ballot " + s.stampText(rep.Ballot.Stamp)
	case q.Kind == message.Read && q.Digest:
		return text + ": ballot " + s.stampText(rep.Ballot.Stamp)
	case q.Kind == message.Read || q.Kind == message.Prepare:
		return text + ": " + s.stateText(q.Key, rep.Record)
	case q.Kind == message.Mutate:
		return text + ": " + resultText(rep.Result)
	case q.Kind == message.Receipts:
		notes := receipt.History{}
		notes.Add(rep.Items)
		return text + s.receiptsText(notes)
	}
	return text
}

// stampText prints a ballot or a version as its tick in the script and its node, which preserves their order.
func (s *script) stampText(stamp record.Stamp) string {
	return fmt.Sprint(stamp.Ticks()-s.start, nodeText(ids[stamp.Slot()]))
}

func (s *script) stateText(key, enc []byte) string {
	var rec record.Record
	if len(enc) == 0 {
		return "no record"
	}
	if err := record.Decode(key, enc, &rec); err != nil {
		return err.Error()
	}
	versions := s.stampText(rec.Version)
	for i := range rec.Recent.Len() {
		versions += " after " + s.stampText(rec.Recent.At(i))
	}
	return fmt.Sprintf("%q (version %s) at ballot %s", rec.Value, versions, s.stampText(rec.Ballot.Stamp))
}

func (s *script) receiptsText(notes receipt.History) (text string) {
	for _, version := range slices.Sorted(maps.Keys(notes)) {
		for step := range notes.Walk(&record.Record{Version: version}, version-1) {
			if step.Missing() {
				break
			}
			for i, id := range s.tickets {
				if res, _, found := step.Receipt(id, nil); found {
					text += fmt.Sprintf("; receipt: ticket %d got %s", i+1, resultText(res))
				}
			}
		}
	}
	return text
}

func (s *script) opText(op record.Op) string {
	text := strings.TrimSpace(fmt.Sprintf("%s %s %s", op.Kind, op.Key, op.Value))
	if op.Kind == record.CompareAndSwap {
		text += " " + s.stampText(op.CAS)
	}
	return text
}

// nodeText capitalizes a node's name, so that the narration can tell node A from the article.
func nodeText(id ring.NodeID) string { return strings.ToUpper(string(id)) }

func resultText(res record.Result) string {
	if res.Status == record.Counted {
		return fmt.Sprint(res.Number)
	}
	return strings.ToUpper(res.Status.String())
}

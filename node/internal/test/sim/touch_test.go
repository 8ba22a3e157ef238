package sim

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/member"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// touchingAnySize leaves every value out of its touches, as if it were large.
func touchingAnySize(cfg *Config) {
	adjust(cfg, func(_ *incarnation, o *quorum.Options) { o.TouchBytes = 1 })
}

const sessionBytes = 20_000

func (s *stage) pipeline(i int, inOrder bool, ops ...record.Op) []record.Result {
	client := s.node(i).Admission.Open(session.Client{InOrder: func() bool { return inOrder }})
	defer client.Close()
	results := make([]record.Result, len(ops))
	for done := 0; done < len(ops); {
		clear(results[done:])
		client.Execute(ops[done:], results[done:])
		for ; done < len(ops) && results[done].Cause != record.Deferred; done++ {
			results[done].Value = bytes.Clone(results[done].Value)
		}
	}
	return results
}

func touchUntil(n int) record.Op {
	return record.Op{Kind: record.Touch, Key: []byte("key"), Expiry: uint32(4_000_000_000 + n)}
}

func (s *stage) mustTouch(i, n int) {
	s.t.Helper()
	if r := s.pipeline(i, false, touchUntil(n))[0]; r.Status != record.Touched {
		s.t.Fatalf("the touch returns %v: %s", r.Status, r.Detail)
	}
}

// counting passes a call's reply on, and counts its record.
type counting struct {
	message.Completion
	bytes *atomic.Int64
}

func (c counting) Done(call *message.Call) {
	c.bytes.Add(int64(len(call.Reply.Record)))
	c.Completion.Done(call)
}

// traffic returns the bytes of the requests and the returned records that cross the network during f.
func (s *stage) traffic(f func()) int {
	var sent atomic.Int64
	for range 100 { // a takeover would add a second coordinator's traffic
		s.node(1).Pace.Writes.Observe(time.Second)
	}
	time.Sleep(time.Second) // until every replica has stored the earlier writes
	s.delay(func(_, _ int, call *message.Call) time.Duration {
		sent.Add(int64(len(message.AppendRequest(nil, 0, &call.Request))))
		if call.Kind == message.Prepare {
			call.Completion = counting{call.Completion, &sent}
		}
		return 0
	})
	f()
	time.Sleep(time.Second)
	return int(sent.Load())
}

func TestTouchSendsNoValue(t *testing.T) {
	checkScript(t, onStage(nil, func(s *stage) (err error) {
		value := strings.Repeat("v", sessionBytes)
		s.set(s.t, 0, "key", value)
		gat := touchUntil(3)
		gat.Kind = record.GetAndTouch
		batch := slices.Repeat([]record.Op{touchUntil(5), touchUntil(6)}, 4)
		claim := touchUntil(4)
		claim.Kind, claim.Mode = record.GetAndTouch, record.Claim|record.SetExpiry
		for _, c := range []struct {
			name string
			do   func()
		}{
			{"a touch", func() { s.mustTouch(0, 1) }},
			{"a forwarded touch", func() { s.mustTouch(1, 2) }},
			{"a touch that changes nothing", func() { s.mustTouch(0, 2) }},
			{"a gat", func() { s.pipeline(0, false, gat) }},
			{"a claim", func() { s.pipeline(0, false, claim) }},
			{"an ordered batch", func() { s.pipeline(1, true, batch...) }},
			{"a touch after another coordinator's", func() { s.mustTouch(0, 9) }},
		} {
			if n := s.traffic(c.do); n == 0 || n > sessionBytes/4 {
				err = errors.Join(err, fmt.Errorf("%s sends %d bytes", c.name, n))
			}
		}
		if s.node(1).Coordinator.Counters().OrderedBatches.Load() == 0 {
			s.t.Error("no ordered batch has run")
		}
		return errors.Join(err, s.allHold(value, 9, 0, 1, 2))
	}))
}

// allHold checks that the given replicas have stored a value with the expiry of touchUntil(n).
func (s *stage) allHold(value string, n int, nodes ...int) error {
	for _, i := range nodes {
		var r record.Record
		err := record.Decode([]byte("key"), s.nodes[i].disk.copyRecords()["key"], &r)
		if err != nil || string(r.Value) != value || r.Expiry != touchUntil(n).Expiry {
			return errors.Join(fmt.Errorf("node %d holds another record", i), err)
		}
	}
	return nil
}

// colliding returns another value that gives every record the same checksum as value does.
func colliding(value string) string {
	raw := ^crc32.Update(math.MaxUint32, crc32.MakeTable(crc32.Castagnoli), []byte{1})
	other := []byte(value)
	for i, b := range binary.LittleEndian.AppendUint32([]byte{1}, raw) {
		other[i] ^= b
	}
	return string(other)
}

// touchAfterAMissedWrite has a touch need node 2, which holds an earlier value with the same checksum.
func (s *stage) touchAfterAMissedWrite() error {
	value := strings.Repeat("v", sessionBytes)
	s.set(s.t, 0, "key", colliding(value))
	s.without(2, func() { s.set(s.t, 0, "key", value) })
	s.without(1, func() { s.mustTouch(0, 1) })
	return s.allHold(value, 1, 0, 2)
}

// wholeTouchAfterAMissedWrite has node 2 add the value to the touch itself.
func (s *stage) wholeTouchAfterAMissedWrite() error {
	s.disks[2].whole.Store(true)
	return s.touchAfterAMissedWrite()
}

func TestTouchAfterAMissedWrite(t *testing.T) {
	checkScript(t, onStage(nil, (*stage).touchAfterAMissedWrite))
	checkScript(t, onStage(nil, (*stage).wholeTouchAfterAMissedWrite))
}

// ownTouchAfterAMissedWrite gives node 0 a touch with its value, as its own coordinator would, although its store holds
// an earlier value. Then it loses power.
func ownTouchAfterAMissedWrite(t *testing.T) error {
	cfg := faultless("").Config
	cfg.Seed, cfg.Partitions, cfg.RealStore = 1, 1, true
	s := &stage{t: t, Cluster: NewCluster(cfg)}
	defer s.end()
	s.set(t, 0, "key", strings.Repeat("a", 500))
	s.without(0, func() { s.set(t, 1, "key", strings.Repeat("b", 500)) })
	read := message.Request{Kind: message.Read, Epoch: 1, Key: []byte("key")}
	var r record.Record
	record.View(s.tell(1, read).Record, &r)
	accept := message.Request{Kind: message.Accept, Touch: true, Ballot: r.Ballot}
	touching := s.newRival()
	r.Ballot = touching.ballot
	accept.Record = record.Append(nil, read.Key, &r)
	if !touching.all(accept, []int{0}) {
		t.Fatal("node 0 refuses the touch")
	}
	s.crash(0)
	s.start(0)
	time.Sleep(time.Second)
	if reply := s.tell(0, read); !bytes.Equal(reply.Record, accept.Record) {
		return fmt.Errorf("the accepted record is lost: %v", reply.Status)
	}
	return nil
}

func TestOwnTouchAfterAMissedWrite(t *testing.T) { checkScript(t, ownTouchAfterAMissedWrite) }

func TestTouchMutants(t *testing.T) {
	missed := onStage(nil, (*stage).wholeTouchAfterAMissedWrite)
	catchScript(t, "node 2 holds another record", missed, "replica.TouchSameState")
	catchScript(t, "the accepted record is lost", ownTouchAfterAMissedWrite, "replica.TouchReplaces")
}

// onlyHints hands hints off, but runs no repair pass.
func onlyHints(cfg *Config) {
	cfg.Repairing = true
	adjust(cfg, func(_ *incarnation, task *member.Task) {
		if task.Name == "repair" {
			task.Run = nil
		}
	})
}

// A replica that the quorum does not need refuses the touch, and gets the record by a hint.
func TestHintFollowsARefusedTouch(t *testing.T) {
	checkScript(t, onStage(onlyHints, func(s *stage) error {
		value := strings.Repeat("v", sessionBytes)
		s.newRival().accept(value, 0, 1)
		time.Sleep(10 * time.Millisecond)
		s.delay(func(_, to int, _ *message.Call) time.Duration { return time.Duration(to/2) * 20 * time.Millisecond })
		s.mustTouch(0, 1)
		time.Sleep(5 * time.Second)
		if s.node(2).Replica.Counters().Nacks.Load() == 0 {
			return errors.New("node 2 has not refused the touch")
		}
		return s.allHold(value, 1, 0, 1, 2)
	}))
}

func TestSimTouches(t *testing.T) {
	for _, s := range []Scenario{
		with(base("out of memory"), touching),
		with(base("the real store"), func(s *Scenario) { touching(s); s.Config.RealStore = true }),
		with(base("promises of whole partitions"), widely),
		with(base("partitions move, repair"), func(s *Scenario) { moving(s); s.Config.Repairing = true }),
		with(base("flush_all"), flushing),
		with(faultless("one sick node"), oneSick),
		with(faultless("ordered batches"), changing),
	} {
		s.Load.Touching = true
		touchingAnySize(&s.Config)
		t.Run(s.Name, func(t *testing.T) { playMany(t, s, shareOfSeeds(30, 20)) })
	}
}

func TestPipelinedAppendsShareAWrite(t *testing.T) {
	const size, count = 100_000, 50
	for _, kind := range []record.OpKind{record.AppendTo, record.Prepend} {
		for _, inOrder := range []bool{false, true} {
			checkScript(t, onStage(nil, func(s *stage) error {
				want := strings.Repeat("v", size)
				s.set(s.t, 0, "key", want)
				var ops []record.Op
				for i := range count {
					part := fmt.Sprint(i, ",")
					ops = append(ops, record.Op{Kind: kind, Key: []byte("key"), Value: []byte(part)})
					if kind == record.Prepend {
						want = part + want
					} else {
						want += part
					}
				}
				var results []record.Result
				if n := s.traffic(func() { results = s.pipeline(1, inOrder, ops...) }); n > 3*size {
					return fmt.Errorf("%v, in order %v: %d bytes are sent", kind, inOrder, n)
				}
				for i, r := range results {
					if r.Status != record.Stored {
						return fmt.Errorf("%v %d returns %v", kind, i, r.Status)
					}
				}
				return s.reads(s.t, 2, "key", want)
			}))
		}
	}
}

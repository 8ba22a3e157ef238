package sim

import (
	"bufio"
	"fmt"
	"io"
	"maps"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/frontend/memcache"
	"kai/node/internal/member"
	"kai/node/internal/test/simtest"
)

// metaRun has clients send meta commands through the real protocol server of any node, and keeps a history per key.
type metaRun struct {
	cluster *Cluster
	ports   *clientPorts
	start   time.Time

	mu        sync.Mutex
	histories map[string][]porcupine.Operation
	wins      int
	commands  excuses
}

// metaClient remembers, by key, the last token that it got and the value that came with it.
type metaClient struct {
	run       *metaRun
	id, count int
	r         rng
	seen      map[string]metaReply
}

func (cl *metaClient) choose() metaCommand {
	cl.count++
	r, serial := &cl.r, cl.count*10+cl.id
	c := metaCommand{key: "text", value: fmt.Sprint(serial, ",")}
	c.verb = []string{"mg", "mg", "mg", "ms", "ms", "ms", "md"}[r.intn(7)]
	if r.chance(20) {
		c.key, c.value = "counter", fmt.Sprint(serial*1000)
		c.verb = []string{"ma", "ma", "mg", "md"}[r.intn(4)]
	}
	switch text := c.key == "text"; c.verb {
	case "mg":
		c.vivify, c.recache, c.expires = text && r.chance(50), r.chance(40), r.chance(15)
	case "ms":
		c.appends, c.vivify, c.expires, c.invalidate = r.chance(20), r.chance(50), r.chance(40), r.chance(30)
	case "md":
		c.invalidate, c.empty = r.chance(60), text && r.chance(25)
	case "ma":
		c.vivify = r.chance(70)
	}
	if c.verb != "mg" && r.chance(45) {
		c.compare, c.basis = cl.seen[c.key].token, cl.seen[c.key].value
	}
	if r.chance(10) {
		c.choose = uint64(serial)
	}
	return c
}

// exchange pipelines commands to inc. A command that was not applied gets the code SERVER_ERROR.
func (m *metaRun) exchange(inc *incarnation, commands []metaCommand) []metaReply {
	var pipeline strings.Builder
	for _, c := range commands {
		pipeline.WriteString(c.String())
	}
	replies := make([]metaReply, len(commands))
	m.ports.connect(inc, func(conn net.Conn) {
		_, _ = io.WriteString(conn, pipeline.String())
		lines := bufio.NewScanner(conn)
		for i := range replies {
			if reply := readMetaReply(lines); inc.alive() { // a dead process sends nothing
				replies[i] = reply
			}
		}
	})
	return replies
}

func readMetaReply(lines *bufio.Scanner) (reply metaReply) {
	if !lines.Scan() || strings.Contains(lines.Text(), "outcome unknown") {
		return reply
	}
	words := strings.Fields(lines.Text())
	reply.code = words[0]
	for _, flag := range words[1:] {
		if flag[0] == 'c' {
			reply.token, _ = strconv.ParseUint(flag[1:], 10, 64)
		} else if strings.Contains("ZXW", flag) {
			reply.marks += flag
		}
	}
	if reply.code == "VA" && lines.Scan() {
		reply.code, reply.value = "HD", lines.Text()
	}
	return reply
}

func (cl *metaClient) work() {
	m := cl.run
	for time.Sleep(time.Duration(cl.id) * 137 * time.Microsecond); cl.count < 12; {
		time.Sleep(cl.r.between(time.Microsecond, 8*time.Millisecond))
		inc := m.cluster.nodes[cl.r.intn(len(m.cluster.nodes))].current()
		if inc == nil || !inc.alive() {
			continue
		}
		commands := []metaCommand{cl.choose()}
		if cl.r.chance(25) {
			commands = append(commands, cl.choose())
		}
		call := time.Since(m.start)
		for i, reply := range m.exchange(inc, commands) {
			cl.record(commands[i], reply, call)
		}
	}
}

func (cl *metaClient) record(c metaCommand, reply metaReply, call time.Duration) {
	m := cl.run
	op := porcupine.Operation{Input: c, Output: reply, Call: int64(call), Return: int64(time.Since(m.start))}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.commands.count(reply.code == "SERVER_ERROR" || reply.code == "")
	switch {
	case reply.code == "SERVER_ERROR":
		return
	case reply.code == "":
		op.Return = math.MaxInt64
	case reply.token != 0 && c.verb != "ms":
		cl.seen[c.key] = reply
	case reply.token != 0 && !c.appends:
		cl.seen[c.key] = metaReply{token: reply.token, value: c.value}
	}
	m.histories[c.key] = append(m.histories[c.key], op)
	m.wins += strings.Count(reply.marks, "W")
}

// playMeta runs one seed. It returns the finished run, and an error with the history of a key if that is not
// linearizable.
func playMeta(t *testing.T, seed uint64) (*metaRun, error) {
	s := base("meta")
	switch seed % 4 {
	case 0: // without faults and with slow disks, many mutations share a round
		s.Config.Faults, s.Config.LongSyncs, s.Trouble = Faults{Slow: 3}, true, Trouble{}
	case 1:
		moving(&s)
		s.Config.Repairing = true
	case 2:
		widely(&s)
		s.Config.RealStore, s.Config.Skew = seed%8 == 2, 50*time.Millisecond
	}
	s.Config.Seed = seed
	adjust(&s.Config, func(_ *incarnation, o *member.Options) { o.Config.PipelineOrder = memcache.OrderKey })
	m := &metaRun{ports: openClientPorts(&s.Config), histories: map[string][]porcupine.Operation{}}
	simtest.Run(t, seed, func(*testing.T) {
		m.cluster, m.start = NewCluster(s.Config), time.Now()
		stop := make(chan struct{})
		var clients, nemesis sync.WaitGroup
		nemesis.Go(func() { m.cluster.nemesis(s.Trouble, stop) })
		for id := range 4 {
			cl := &metaClient{run: m, id: id, r: rng{seed: mix(seed, 103, uint64(id))}, seen: map[string]metaReply{}}
			clients.Go(cl.work)
		}
		clients.Wait()
		close(stop)
		nemesis.Wait()
		for i := range m.cluster.nodes {
			m.cluster.crash(i)
		}
		time.Sleep(5 * time.Second) // timers and lanes end
	})
	for _, key := range slices.Sorted(maps.Keys(m.histories)) {
		if err := verdictError(checkHistory(metaModel, m.histories[key])); err != nil {
			for _, op := range m.histories[key] {
				err = fmt.Errorf("%w\n%d to %d: %q, %+v", err, op.Call, op.Return, op.Input, op.Output)
			}
			return m, err
		}
	}
	return m, nil
}

// TestSimMetaCommands plays SEEDS histories, and at least 60, from SEED on.
func TestSimMetaCommands(t *testing.T) {
	total := 0
	var commands excuses
	eachSeed(t, shareOfSeeds(1, 60), func(t *testing.T, seed uint64) error {
		m, err := playMeta(t, seed)
		total += m.wins
		commands.add(m.commands)
		return err
	})
	commands.limit(t, indefinite, 25)
	t.Logf("%d wins", total)
	if total == 0 && !replaying() {
		t.Error("no client won a value")
	}
}

func metaTrial(t *testing.T, seed uint64) error {
	_, err := playMeta(t, seed)
	return err
}

func TestMutantsOfMetaCommands(t *testing.T) {
	catchTrial(t, "two winners", illegal, metaTrial, "quorum.OneWinner")
	catchTrial(t, "two values of a round share a token", illegal, metaTrial, "quorum.OwnToken")
	catchTrial(t, "a retried command is applied twice", illegal, metaTrial, "quorum.Dedupe")
}

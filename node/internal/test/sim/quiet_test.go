package sim

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/member"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// quietCluster is three nodes, of which node 0 gets pipelines of noreply commands through its memcache server.
type quietCluster struct {
	*Cluster
	ports *clientPorts
	// midBatch, if set, runs once: when a batch of node 0 holds its keys and is about to send its first write.
	midBatch atomic.Pointer[func()]
	// anySize makes other nodes return a value of any size to a hold.
	anySize atomic.Bool
}

func newQuietCluster(seed uint64, change func(*Config)) *quietCluster {
	cfg := faultless("").Config
	cfg.Seed, cfg.Partitions = seed, 4
	if change != nil {
		change(&cfg)
	}
	q := &quietCluster{ports: openClientPorts(&cfg)}
	q.Cluster = newCluster(cfg)
	q.beforeSend = func(l *link, call *message.Call) time.Duration {
		if q.anySize.Load() && call.Kind == message.Prepare && call.Hold {
			call.Before.Known, call.Before.Holds = true, 1<<20
		}
		if l.from.index != 0 || call.Kind != message.Accept || !call.Hold {
			return 0
		}
		if step := q.midBatch.Swap(nil); step != nil {
			(*step)()
		}
		return 0
	}
	q.startAll()
	time.Sleep(time.Second)
	return q
}

func (q *quietCluster) inNextBatch(step func()) { q.midBatch.Store(&step) }

// pipeline sends commands to node 0, and returns when it has executed them.
func (q *quietCluster) pipeline(commands string) {
	q.ports.connect(q.nodes[0].current(), func(nc net.Conn) {
		go func() { _, _ = io.WriteString(nc, commands+"version\r\n") }() // a failure also ends the read
		line, err := bufio.NewReader(nc).ReadString('\n')
		if err != nil || !strings.HasPrefix(line, "VERSION") {
			panic(fmt.Sprintf("a quiet pipeline was answered %q, %v", line, err))
		}
	})
}

// quiet returns a noreply storage command.
func quiet(verb, key, value string) string {
	return fmt.Sprintf("%s %s 0 0 %d noreply\r\n%s\r\n", verb, key, len(value), value)
}

// forKeys joins the commands for the keys k0 to k<n-1>.
func forKeys(n int, commands func(key string) string) string {
	var all strings.Builder
	for i := range n {
		all.WriteString(commands(fmt.Sprint("k", i)))
	}
	return all.String()
}

// read returns the value of key through node i, or "" if there is none. ok is false if the read failed.
func (q *quietCluster) read(i int, key string) (value string, ok bool) {
	s := q.nodes[i].current().session()
	defer s.Close()
	var res [1]record.Result
	s.Execute([]record.Op{{Kind: record.Get, Key: []byte(key)}}, res[:])
	return string(res[0].Value), res[0].Status == record.Found || res[0].Status == record.NotFound
}

// readSoon reads the first n keys through node 1 in the background. That ends the holds of a stalled batch.
func (q *quietCluster) readSoon(n int) {
	for i := range n {
		time.AfterFunc(20*time.Millisecond+time.Duration(i), func() { q.read(1, fmt.Sprint("k", i)) })
	}
}

// pause stops the calling goroutine of node 0, and the node's traffic. A long pause also breaks its connections.
func (q *quietCluster) pause(d time.Duration) {
	q.net.hold(0, d)
	time.Sleep(d)
	if d > 2*time.Second {
		q.isolate(100 * time.Millisecond)
	}
}

// isolate loses what node 0 sends from now on for a while.
func (q *quietCluster) isolate(d time.Duration) {
	cut := func(on bool) {
		q.net.setCut(0, 1, on)
		q.net.setCut(0, 2, on)
	}
	cut(true)
	time.AfterFunc(d, func() { cut(false) })
}

// wantValues checks the first n keys without node 0, whose replica may have writes that were never chosen.
func (q *quietCluster) wantValues(n int, want string) error {
	q.crash(0)
	wrong := 0
	for i := range n {
		if got, _ := q.read(1, fmt.Sprint("k", i)); got != want {
			wrong++
		}
	}
	if wrong > 0 {
		return fmt.Errorf("%d of %d keys lack the value %.20q", wrong, n, want)
	}
	return nil
}

// wantOrder checks that node 0 ran at least that many mutations in batches, and lost the order of none.
func (q *quietCluster) wantOrder(batched uint64) error {
	counters := q.nodes[0].current().Coordinator.Counters()
	if n := counters.OutOfOrder.Load(); n > 0 {
		return fmt.Errorf("%d writes were out of order", n)
	}
	if n := counters.OrderedMutations.Load(); n < batched {
		return fmt.Errorf("%d writes ran in batches, want at least %d", n, batched)
	}
	return nil
}

// quietly adapts a scenario to check. change may be nil.
func quietly(change func(*Config), scenario func(*quietCluster) error) story {
	return func(seed uint64) error {
		q := newQuietCluster(seed, change)
		defer q.end()
		return scenario(q)
	}
}

// changeNothingFirst stalls a batch in which the first command of each key changes nothing. It must not be repeated.
func changeNothingFirst(commands func(key string) string) story {
	return quietly(nil, func(q *quietCluster) error {
		q.inNextBatch(func() {
			q.readSoon(8)
			q.pause(500 * time.Millisecond)
		})
		q.pipeline(forKeys(8, commands))
		return q.wantValues(8, "1")
	})
}

// outlastDeadline has a fault last beyond the deadline of a batch, which must be finished all the same.
func outlastDeadline(fault func(*quietCluster)) story {
	return quietly(nil, func(q *quietCluster) error {
		q.inNextBatch(func() { fault(q) })
		q.pipeline(forKeys(16, func(key string) string { return quiet("add", key, "a") + quiet("append", key, "b") }))
		return q.wantValues(16, "ab")
	})
}

// appendToLarge appends to values of the given size with quiet commands, and checks the results.
func (q *quietCluster) appendToLarge(keys, size int) error {
	large := strings.Repeat("x", size)
	for i := range keys {
		q.pipeline(quiet("set", fmt.Sprint("k", i), large))
	}
	time.Sleep(time.Second) // every replica has them
	q.pipeline(forKeys(keys, func(key string) string { return quiet("append", key, "y") }))
	return q.wantValues(keys, large+"y")
}

func (q *quietCluster) holdLargeValues() error {
	err := q.appendToLarge(8, 100<<10)
	q.net.mu.Lock()
	defer q.net.mu.Unlock()
	if q.net.largestHeld > 0 {
		return fmt.Errorf("a hold returned %d bytes", q.net.largestHeld)
	}
	return err
}

// elsewhere puts all partitions on three further nodes, so that node 0 has no replica.
func elsewhere(cfg *Config) {
	cfg.Nodes = 4
	adjust(cfg, func(_ *incarnation, o *member.Seed) {
		conf := ring.Configuration{Epoch: 1, Members: []ring.NodeID{nodeID(1), nodeID(2), nodeID(3)}}
		o.Initial = slices.Repeat([]ring.Configuration{conf}, len(o.Initial))
	})
}

func (q *quietCluster) holdOnOlderReplicas() error {
	q.anySize.Store(true)
	err := q.appendToLarge(8, 100<<10)
	if n := q.nodes[0].current().Coordinator.Counters().OrderedMutations.Load(); n > 0 {
		return fmt.Errorf("%d large values were written in batches", n)
	}
	q.net.mu.Lock()
	defer q.net.mu.Unlock()
	if q.net.largestHeld == 0 {
		return errors.New("no hold returned a large value")
	}
	return err
}

func (q *quietCluster) batchMediumValues() error {
	return errors.Join(q.appendToLarge(64, 20<<10), q.wantOrder(60))
}

func (q *quietCluster) batchOverFullLinks() error {
	data := strings.Repeat("x", 10<<10)
	for round := range 40 {
		q.pipeline(forKeys(4, func(key string) string { return quiet("set", fmt.Sprint(key, ".", round), data) }) +
			quiet("set", "pointer", fmt.Sprint(round)))
		time.Sleep(time.Second)
	}
	return q.wantOrder(20)
}

func (q *quietCluster) batchBesideAPausedNode() error {
	q.net.hold(2, 2500*time.Millisecond)
	q.readSoon(8)
	q.pipeline(forKeys(8, func(key string) string { return quiet("set", key, "1") }))
	return errors.Join(q.wantOrder(8), q.wantValues(8, "1"))
}

func (q *quietCluster) writeWithoutAQuorum() error {
	q.crash(1)
	q.crash(2)
	time.Sleep(2 * time.Second) // node 0 knows that they are down
	var restart sync.WaitGroup
	restart.Go(func() {
		time.Sleep(8 * time.Second)
		q.start(1)
		q.start(2)
	})
	q.pipeline(forKeys(100, func(key string) string { return quiet("set", key, "1") }))
	restart.Wait()
	return q.wantValues(100, "1")
}

func quietTales() tales {
	const lacking, disordered = "keys lack the value", "writes were out of order"
	deleteSet := func(key string) string { return "delete " + key + " noreply\r\n" + quiet("set", key, "1") }
	incrAdd := func(key string) string { return "incr " + key + " 1 noreply\r\n" + quiet("add", key, "1") }
	appendSet := func(key string) string { return quiet("append", key, "0") + quiet("set", key, "1") }
	return tales{
		"delete, set": {changeNothingFirst(deleteSet), "order.WholeFold", lacking},
		"incr, add":   {changeNothingFirst(incrAdd), "order.WholeFold", lacking},
		"append, set": {changeNothingFirst(appendSet), "order.WholeFold", lacking},
		"a batch is finished after a pause": {
			outlastDeadline(func(q *quietCluster) { q.pause(10 * time.Second) }), "order.FinishNoreply", lacking,
		},
		"a batch is finished after an outage": {
			outlastDeadline(func(q *quietCluster) { q.isolate(8 * time.Second) }), "order.FinishNoreply", lacking,
		},
		"a hold returns no large value from memory": {
			quietly(nil, (*quietCluster).holdLargeValues), "order.BoundHolds", "a hold returned",
		},
		"a hold returns no large value from disk": {
			quietly(func(cfg *Config) { cfg.Disks.Cold = 100 }, (*quietCluster).holdLargeValues),
			"order.BoundHolds", "a hold returned",
		},
		"a batch writes no large value that a hold returned": {
			quietly(elsewhere, (*quietCluster).holdOnOlderReplicas), "order.BoundHolds", "were written in batches",
		},
		"values of medium size share batches": {play: quietly(nil, (*quietCluster).batchMediumValues)},
		"full links cost no order": {
			quietly(func(cfg *Config) { cfg.Faults.Full = 40 }, (*quietCluster).batchOverFullLinks),
			"order.ResendHeld", disordered,
		},
		"a long timeout outlasts no hold": {
			quietly(func(cfg *Config) { cfg.Timeout = time.Minute }, (*quietCluster).batchBesideAPausedNode),
			"order.CapHoldLife", disordered,
		},
		"commands wait for their quorum": {
			quietly(nil, (*quietCluster).writeWithoutAQuorum), "order.AwaitQuorum", lacking,
		},
	}
}

func TestQuietCommands(t *testing.T)       { quietTales().check(t, checkCostly) }
func TestQuietCommandMutants(t *testing.T) { quietTales().catch(t) }

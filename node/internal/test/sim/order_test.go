package sim

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/frontend/memcache"
	"kai/node/internal/replication/session"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

// orderRun checks connection order across keys, through the real protocol server. One client pipelines commands that
// each create a key. Readers on all nodes look for a later key and then for an earlier one: finding only the later
// one is a violation if the order of the two commands is promised and the earlier one had a definite outcome.
type orderRun struct {
	cluster *Cluster
	ports   *clientPorts
	order   memcache.Order
	writes  []orderedWrite // write i creates the key "k<i>"
	decided atomic.Int64   // about how many of them have an outcome

	mu       sync.Mutex
	outcomes map[string]record.Status // of the last attempt of each write, which noreply hides from the client
	seen     []observation
}

type orderedWrite struct {
	verb    string
	noreply bool
	read    bool // a get of another key follows it
}

// observation is a reader's finding that the key of write later exists.
type observation struct {
	earlier, later int
	earlierFound   bool
}

// outcomeTap is a session that records the outcomes of its writes.
type outcomeTap struct {
	session.Session
	run *orderRun
}

func (t outcomeTap) Execute(ops []record.Op, results []record.Result) time.Duration {
	took := t.Session.Execute(ops, results)
	t.run.mu.Lock()
	defer t.run.mu.Unlock()
	for i := range ops {
		if ops[i].Mutates() && results[i].Cause != record.Deferred {
			t.run.outcomes[string(ops[i].Key)] = results[i].Status
		}
	}
	t.run.decided.Store(int64(len(t.run.outcomes)))
	return took
}

// tuneServer applies the run's order to a node's server, and taps its sessions.
func (o *orderRun) tuneServer(_ *incarnation, server *memcache.Options) {
	open := server.Store.Open
	server.Order = o.order
	server.Store = session.Opener(func(c session.Client) session.Session { return outcomeTap{open(c), o} })
}

func (o *orderRun) write(nc net.Conn) {
	var pipeline strings.Builder
	for i, w := range o.writes {
		fmt.Fprintf(&pipeline, "%s k%d 0 0 1", w.verb, i)
		if w.noreply {
			pipeline.WriteString(" noreply")
		}
		pipeline.WriteString("\r\nx\r\n")
		if w.read {
			pipeline.WriteString("get other\r\n")
		}
	}
	_, _ = io.WriteString(nc, pipeline.String()+"quit\r\n")
	_, _ = io.Copy(io.Discard, nc)
}

// read looks at pairs of keys near the writer's position. It pipelines the two lookups in a form whose order is
// promised, so the order of reads is checked too.
func (o *orderRun) read(nc net.Conn, r *rng, more func() bool) {
	request := "gets k%d\r\nget k%d\r\nversion\r\n"
	if o.order == memcache.OrderStrict {
		request = "get k%d k%d\r\nversion\r\n"
	}
	for lines := bufio.NewScanner(nc); more(); time.Sleep(r.between(0, 20*time.Millisecond)) {
		later := min(max(int(o.decided.Load())-1+r.intn(4), 1), len(o.writes)-1)
		earlier := max(later-1-r.intn(2), 0)
		_, _ = fmt.Fprintf(nc, request, later, earlier)
		reply := ""
		for lines.Scan() && !strings.HasPrefix(lines.Text(), "VERSION") {
			reply += lines.Text()
		}
		found := func(i int) bool { return strings.Contains(reply, fmt.Sprintf("VALUE k%d ", i)) }
		if more() && found(later) && !strings.Contains(reply, "ERROR") {
			o.mu.Lock()
			o.seen = append(o.seen, observation{earlier, later, found(earlier)})
			o.mu.Unlock()
		}
	}
}

// run plays the history. Odd seeds have a lossy network, cuts, pauses and crashes of the last node. Even seeds have
// only slow disks and messages, so that readers are much faster than the writer.
func (o *orderRun) run(seed uint64) {
	cfg := base("").Config
	cfg.Seed, cfg.Partitions = seed, 4
	trouble := Trouble{Partitions: true, Pauses: true, Crashes: true, Victim: true}
	if seed%2 == 0 {
		cfg.Faults, cfg.LongSyncs, trouble = Faults{Slow: 3}, true, Trouble{}
	}
	adjust(&cfg, o.tuneServer)
	o.ports = openClientPorts(&cfg)
	c := NewCluster(cfg)
	o.cluster = c
	stop := make(chan struct{})
	var others sync.WaitGroup
	var done atomic.Bool
	others.Go(func() { c.nemesis(trouble, stop) })
	for i := range 4 * len(c.nodes) {
		n := c.nodes[i%len(c.nodes)]
		others.Go(func() {
			for r := (rng{seed: mix(seed, 102, uint64(i))}); !done.Load(); time.Sleep(5 * time.Millisecond) {
				if inc := n.current(); inc.alive() {
					more := func() bool { return inc.alive() && !done.Load() }
					o.ports.connect(inc, func(nc net.Conn) { o.read(nc, &r, more) })
				}
			}
		})
	}
	o.ports.connect(c.nodes[0].current(), o.write)
	done.Store(true)
	close(stop)
	others.Wait()
	for i := range c.nodes {
		c.crash(i)
	}
	time.Sleep(5 * time.Second) // timers and lanes end
}

// playOrder runs one seed. It returns the observations of a promised order, and their violations.
func playOrder(t *testing.T, order memcache.Order, seed uint64) (observed excuses, err error) {
	o := &orderRun{order: order, outcomes: map[string]record.Status{}}
	r := rng{seed: mix(seed, 101)}
	// The chances are in percent. Long runs of noreply, and of sets with replies, become ordered batches.
	mixture := []struct{ add, quiet, read int }{{50, 40, 0}, {10, 0, 40}, {50, 90, 0}}[seed%3]
	for range 24 {
		w := orderedWrite{verb: "set", noreply: r.chance(mixture.quiet), read: r.chance(mixture.read)}
		if r.chance(mixture.add) {
			w.verb = "add"
		}
		o.writes = append(o.writes, w)
	}
	simtest.Run(t, seed, func(*testing.T) { o.run(seed) })
	for i, w := range o.writes {
		if s := o.outcomes[fmt.Sprint("k", i)]; w.noreply && s != record.Stored && s != record.Unknown {
			err = errors.Join(err, fmt.Errorf("noreply write %d was dropped: %s", i, s))
		}
	}
	for _, s := range o.seen {
		if order == memcache.OrderKey { // it promises no order of different keys
			continue
		}
		stored := o.outcomes[fmt.Sprint("k", s.earlier)] == record.Stored
		observed.count(!stored && !s.earlierFound)
		if stored && !s.earlierFound {
			err = errors.Join(err, fmt.Errorf("%s: %+v", outOfOrder, s))
		}
	}
	return observed, err
}

const outOfOrder = "writes took effect out of order"

// TestSimConnectionOrder plays SEEDS/60 histories in each order, and at least ten, from SEED on.
func TestSimConnectionOrder(t *testing.T) {
	for _, order := range []memcache.Order{memcache.OrderBatch, memcache.OrderStrict, memcache.OrderKey} {
		t.Run(order.String(), func(t *testing.T) {
			var total excuses
			eachSeed(t, shareOfSeeds(60, 10), func(t *testing.T, seed uint64) error {
				observed, err := playOrder(t, order, seed)
				total.add(observed)
				return err
			})
			if order == memcache.OrderKey { // it promises no order of different keys
				return
			}
			total.limit(t, "observations missed a write that had failed", 25)
			if total.checks == total.excused && !replaying() {
				t.Error("the readers observed nothing")
			}
		})
	}
}

func orderTrial(order memcache.Order) trial {
	return func(t *testing.T, seed uint64) error {
		_, err := playOrder(t, order, seed)
		return err
	}
}

func TestMutantsOfConnectionOrder(t *testing.T) {
	batch, strict := orderTrial(memcache.OrderBatch), orderTrial(memcache.OrderStrict)
	catchTrial(t, "the writes of a batch run together", outOfOrder, batch, "memcache.WritesFirst")
	catchTrial(t, "different commands form a batch", outOfOrder, batch, "memcache.SameCommand")
	catchTrial(t, "strict order allows batches", outOfOrder, strict, "memcache.Strict")
}

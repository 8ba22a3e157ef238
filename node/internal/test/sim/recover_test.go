package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/test/simtest"
	"kai/node/internal/test/testwait"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// ask runs one command at node i, and tries again while the outcome is not known.
func (c *Cluster) ask(t *testing.T, i int, op record.Op) record.Result {
	t.Helper()
	s := c.nodes[i].current().session()
	defer s.Close()
	var res [1]record.Result
	for range 5 {
		s.Execute([]record.Op{op}, res[:])
		if st := res[0].Status; st != record.Unknown && st != record.Unavailable {
			break
		}
	}
	res[0].Value = bytes.Clone(res[0].Value)
	return res[0]
}

func (c *Cluster) want(t *testing.T, i int, key, value string) {
	t.Helper()
	if err := c.reads(t, i, key, value); err != nil {
		t.Error(err)
	}
}

// reads returns an error unless node i finds the value.
func (c *Cluster) reads(t *testing.T, i int, key, value string) error {
	r := c.ask(t, i, record.Op{Kind: record.Get, Key: []byte(key)})
	if r.Status != record.Found || string(r.Value) != value {
		return fmt.Errorf("node %d reads %s as %q (%v %s), want %q", i, key, r.Value, r.Status, r.Detail, value)
	}
	return nil
}

func (c *Cluster) set(t *testing.T, i int, key, value string) {
	t.Helper()
	if r := c.ask(t, i, record.Op{Kind: record.Set, Key: []byte(key), Value: []byte(value)}); r.Status != record.Stored {
		t.Fatalf("node %d cannot set %s: status %d %s", i, key, r.Status, r.Detail)
	}
}

// lost reports whether kai recover on node i lists any partition.
func (c *Cluster) lost(i int) bool { return len(c.nodes[i].current().Topology.Lost().Partitions) > 0 }

// recover runs kai recover --confirm on node i, expects it to recover every partition, and returns the configuration
// that it gave to the first.
func (c *Cluster) recover(t *testing.T, i int) (first ring.Configuration) {
	t.Helper()
	top := c.nodes[i].current().Topology
	testwait.Until(t, "the node has heard from its peers", top.Informed)
	r, err := top.Recover(t.Context())
	failed := slices.ContainsFunc(r.Partitions, func(p console.LostPartition) bool { return !p.Recovered })
	if err != nil || failed || len(r.Partitions) != c.Partitions {
		t.Fatalf("node %d did not recover every partition: %+v, %v", i, r, err)
	}
	first.Epoch = r.Partitions[0].Epoch
	for _, id := range r.Partitions[0].New {
		first.Members = append(first.Members, ring.NodeID(id))
	}
	return first
}

func (c *Cluster) end() {
	for i := range c.nodes {
		c.crash(i)
	}
	time.Sleep(10 * time.Second)
}

// Two of three replicas are gone: there is no quorum before a recovery, and there is after it, with what the
// survivor has. The partition grows again by ordinary moves. A node that comes back serves nothing of the old
// generation, and learns of the new one.
func TestRecover(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 1, Nodes: 5, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		for k := range 20 {
			c.set(t, 0, fmt.Sprint("key", k), "old")
		}
		time.Sleep(time.Second)
		if c.lost(3) {
			t.Fatal("lost, though nothing has happened")
		}
		c.crash(1)
		if c.lost(3) {
			t.Fatal("lost, though there is a quorum")
		}
		c.set(t, 0, "late", "by two")
		c.crash(2)
		if r := c.ask(t, 3, record.Op{Kind: record.Get, Key: []byte("key0")}); r.Status != record.Unavailable {
			t.Fatalf("read without a quorum: %+v", r)
		}
		conf := c.recover(t, 3) // by a node that holds nothing
		if ring.Recoveries(conf.Epoch) != 1 || !slices.Equal(conf.Members, []ring.NodeID{nodeID(0)}) {
			t.Fatalf("recovered as %+v", conf)
		}
		time.Sleep(time.Second)
		c.want(t, 4, "key0", "old")
		c.want(t, 4, "late", "by two")
		c.set(t, 4, "key1", "new")
		// It grows.
		if err := c.nodes[0].current().Topology.Mover().Move(t.Context(), 0, []ring.NodeID{nodeID(0), nodeID(3), nodeID(4)}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		if now := c.nodes[0].current().Table.Configuration(0); len(now.Members) != 3 || len(now.Next) > 0 || ring.Recoveries(now.Epoch) != 1 {
			t.Fatalf("after the move: %+v", now)
		}
		c.crash(0)
		c.want(t, 3, "key1", "new")
		c.want(t, 4, "key2", "old")
		// Both that were gone come back. They were a quorum, and must not be one any more once they have met anybody.
		c.start(0) // a member of the new generation
		c.start(1)
		c.start(2)
		for _, i := range []int{1, 2} {
			inc := c.nodes[i].current()
			if got := inc.Table.Configuration(0); got.Epoch != 1 {
				t.Fatalf("node %d knows %+v though nobody told it", i, got)
			}
		}
		time.Sleep(5 * time.Second)
		for _, i := range []int{1, 2} {
			if s := c.read(i, "key1", 1); s != message.WrongEpoch {
				t.Errorf("node %d answers an old read with %s", i, s)
			}
			c.want(t, i, "key1", "new")
			c.set(t, i, "key3", fmt.Sprint("by ", i))
			c.want(t, 4, "key3", fmt.Sprint("by ", i))
		}
	})
}

// read asks node i's replica for a key as a coordinator of that epoch does.
func (c *Cluster) read(i int, key string, epoch uint32) message.Status {
	done := make(chan message.Status, 1)
	call := &message.Call{Completion: completion(func(call *message.Call) { done <- call.Reply.Status })}
	call.Request = message.Request{Kind: message.Read, Epoch: epoch, Key: []byte(key), Hash: ring.Hash([]byte(key))}
	c.nodes[i].current().Replica.Send(call)
	return <-done
}

// A node that comes back alone learns of the new generation, and does not serve the old one.
func TestRecoverMeetsAReturningNode(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 2, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		c.set(t, 0, "key", "old")
		time.Sleep(time.Second)
		c.crash(1)
		c.crash(2)
		c.recover(t, 0)
		c.set(t, 0, "key", "new")
		c.start(2)
		time.Sleep(5 * time.Second)
		c.want(t, 2, "key", "new")
		if s := c.read(2, "key", 1); s != message.WrongEpoch {
			t.Errorf("it answers an old read with %s", s)
		}
	})
}

// With three survivors a read quorum is two of them: what only the third holds must not hide. (Without the gathering
// this fails.)
func TestRecoverGathers(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 3, Nodes: 5, Quorum: ring.Quorum{N: 5, R: 2, W: 4}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		for k := range 30 {
			c.set(t, 0, fmt.Sprint("key", k), "old")
		}
		time.Sleep(time.Second)
		// The newest of each key is at one of the survivors, and at nodes that are gone.
		want := map[string]string{}
		for k := range 30 {
			key := fmt.Sprint("key", k)
			want[key] = fmt.Sprint("new", k)
			c.learn(t, k%3, key, want[key])
		}
		c.crash(3)
		c.crash(4)
		if r := c.ask(t, 0, record.Op{Kind: record.Set, Key: []byte("key0"), Value: []byte("x")}); r.Status == record.Stored {
			t.Fatal("written with three of four")
		}
		conf := c.recover(t, 1)
		if len(conf.Members) != 3 {
			t.Fatalf("recovered as %+v", conf)
		}
		time.Sleep(time.Second)
		for k := 1; k < 30; k++ { // key0 was written at last, by who knows whom
			for i := range 3 {
				c.want(t, i, fmt.Sprint("key", k), want[fmt.Sprint("key", k)])
			}
		}
	})
}

// learn puts a newer state of key into node i alone, as an accept would that reached only it and the gone.
func (c *Cluster) learn(t *testing.T, i int, key, value string) {
	t.Helper()
	inc := c.nodes[i].current()
	enc, found, err := inc.volume.Get(nil, 0, ring.Hash([]byte(key)), []byte(key))
	var rec record.Record
	if err != nil || !found || record.Decode([]byte(key), enc, &rec) != nil {
		t.Fatalf("%s is not at node %d: %v", key, i, err)
	}
	rec.Value = []byte(value)
	rec.Ballot.Stamp += 1 << 20
	done := make(chan message.Status, 1)
	call := &message.Call{Completion: completion(func(call *message.Call) { done <- call.Reply.Status })}
	call.Request = message.Request{Kind: message.Accept, Epoch: 1, Key: []byte(key), Hash: ring.Hash([]byte(key)), Record: record.Append(nil, []byte(key), &rec)}
	go inc.Replica.Learn(call)
	if s := <-done; s != message.OK {
		t.Fatalf("node %d does not learn %s: %s", i, key, s)
	}
}

// Two nodes recover the same partition at once, each for itself: one of the two generations wins everywhere. What is
// written before both know of it may go to the other, and be lost with it: DESIGN.md of node/internal/cluster/placement
// says so.
func TestRivalRecoveries(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 4, Nodes: 5, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		for _, i := range []int{0, 1, 2} {
			c.crash(i)
		}
		time.Sleep(5 * time.Second)
		won := make(chan ring.Configuration, 2)
		for _, i := range []int{3, 4} {
			go func() { won <- c.recover(t, i) }()
		}
		a, b := <-won, <-won
		if a.Epoch == b.Epoch {
			t.Fatalf("two configurations of one epoch: %+v %+v", a, b)
		}
		time.Sleep(time.Second) // each hears of the other
		c.set(t, 3, "key", "value")
		time.Sleep(time.Second)
		for _, i := range []int{3, 4} {
			if got := c.nodes[i].current().Table.Configuration(0); got.Epoch != max(a.Epoch, b.Epoch) {
				t.Errorf("node %d goes by %+v", i, got)
			}
			c.want(t, i, "key", "value")
		}
	})
}

// What is decided is decided: a recovery that finds another configuration does nothing.
func TestRecoverRefusesWhatHasMovedOn(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 5, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		inc := c.nodes[0].current()
		old := inc.Table.Configuration(0)
		inc.adopt(0, ring.Configuration{Epoch: 3, Members: old.Members})
		time.Sleep(time.Second)
		got, err := inc.Topology.Mover().Recover(t.Context(), 0, old, 0, []ring.NodeID{nodeID(0)}, []ring.NodeID{nodeID(0)})
		if !errors.Is(err, placement.ErrNotRecovered) || got.Epoch != 3 || inc.Table.Configuration(0).Epoch != 3 {
			t.Errorf("%+v, %v", got, err)
		}
	})
}

// All partitions are lost, and of each three have survived, who gather from each other first: so one recovery does for all.
func TestRecoverManyThatGather(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(Config{Seed: 3, Nodes: 5, Quorum: ring.Quorum{N: 5, R: 2, W: 4}, Partitions: 256, Timeout: time.Second, Moving: true, Gossiping: true})
		defer c.end()
		time.Sleep(time.Second)
		c.crash(3)
		c.crash(4)
		c.recover(t, 0)
	})
}

// replaceable is three initial members and two spare nodes, which all plan from gossip.
func replaceable(partitions int) Config {
	return Config{
		Seed: 1, Nodes: 5, Founders: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: partitions,
		Timeout: time.Second, Moving: true, Tick: 200 * time.Millisecond, ReplaceAfter: 10 * time.Second,
	}
}

// A recovery during a short outage must not give up the writes of nodes that then return.
func recoverInAShortOutage(t *testing.T) error {
	c := NewCluster(replaceable(1))
	defer c.end()
	time.Sleep(time.Second)
	c.crash(0)
	time.Sleep(time.Second)
	c.set(t, 1, "key", "acknowledged")
	c.crash(1)
	c.crash(2)
	c.start(0)
	time.Sleep(5 * time.Second)
	r, err := c.nodes[0].current().Topology.Recover(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	c.start(1)
	c.start(2)
	time.Sleep(5 * time.Second)
	if err := c.reads(t, 0, "key", "acknowledged"); err != nil {
		return err
	}
	if r.Pending != 1 || len(r.Awaited) != 2 {
		return fmt.Errorf("the recovery reports %+v", r)
	}
	return nil
}

func TestRecoverWaitsForReplaceAfter(t *testing.T) { checkScript(t, recoverInAShortOutage) }

func TestMutantRecoversAtOnce(t *testing.T) {
	catchScript(t, `reads key as ""`, recoverInAShortOutage, "topology.RecoveryDelay")
}

func TestCoordinatorsRebalanceAfterRecovery(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(replaceable(64))
		defer c.end()
		time.Sleep(time.Second)
		c.set(t, 0, "key", "value")
		time.Sleep(time.Second)
		c.crash(1)
		c.crash(2)
		c.join(3)
		c.join(4)
		time.Sleep(2 * c.ReplaceAfter)
		c.recover(t, 0)
		c.awaitEvenCoordinators(t)
		c.want(t, 4, "key", "value")
	})
}

// An earlier release may have left every partition with the same coordinator.
func TestCoordinatorsRebalanceWithoutTransfers(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		c := NewCluster(replaceable(64))
		defer c.end()
		for _, n := range c.nodes[:3] {
			for p := range ring.Partition(c.Partitions) {
				n.current().adopt(p, ring.Configuration{Epoch: 5, Members: c.first[0].Members})
			}
		}
		h, stop := &history{start: time.Now()}, make(chan struct{})
		clients := c.keepAsking(h, Load{Clients: 4, Keys: 8}, stop)
		time.Sleep(time.Second)
		c.awaitEvenCoordinators(t)
		close(stop)
		clients.Wait()
		h.excuses().limit(t, indefinite, 10)
		if verdict := judge(h.sorted()); verdict != porcupine.Ok {
			t.Errorf("history: %s", verdict)
		}
		for _, n := range c.nodes[:3] {
			if pulled := n.current().Topology.Counters().Pulled.Load(); pulled > 0 {
				t.Errorf("node %d copied %d partitions", n.index, pulled)
			}
		}
	})
}

// awaitEvenCoordinators waits until three nodes are at rest, and expects each to coordinate a third of 64 partitions.
func (c *Cluster) awaitEvenCoordinators(t *testing.T) {
	t.Helper()
	var r console.Ring
	testwait.Until(t, "all moves have ended", func() bool {
		r = c.nodes[0].current().Topology.Ring()
		return r.UnderReplicated.Partitions+r.Transfer.Moving+r.Transfer.Planned == 0
	})
	for _, n := range r.Nodes {
		if n.Favoured < 20 || n.Favoured > 23 {
			t.Errorf("node %s coordinates %d partitions", n.ID, n.Favoured)
		}
	}
}

// Gossip can take longer than ReplaceAfter to declare the last of several nodes dead. A recovery must not pass over the
// partitions that have no quorum without that node.
func recoverBeforeGossipKnows(t *testing.T) error {
	config := replaceable(1)
	config.Nodes = 3
	c := NewCluster(config)
	defer c.end()
	time.Sleep(10 * time.Second) // until the nodes have exchanged their configurations
	c.crash(1)
	c.crash(2)
	c.nodes[2].say(0, func(w *word) { w.alive = true })
	time.Sleep(config.ReplaceAfter + time.Second)
	r, err := c.nodes[0].current().Topology.Recover(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Partitions) != 0 || r.Pending != 1 || len(r.Awaited) != 1 || r.Awaited[0].ID != string(nodeID(2)) {
		return fmt.Errorf("the recovery reports %+v", r)
	}
	return nil
}

func TestRecoverReportsSilentNodes(t *testing.T) { checkScript(t, recoverBeforeGossipKnows) }

func TestMutantRecoveryBelievesGossip(t *testing.T) {
	catchScript(t, "Pending:0", recoverBeforeGossipKnows, "topology.SilentNodes")
}

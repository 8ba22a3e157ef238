package sim

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/host/config"
	"kai/node/internal/member"
	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// nearestConn is a connection that reads from the nearest replica.
type nearestConn struct {
	session.Session
	inOrder bool
}

func (i *incarnation) nearestConn() *nearestConn {
	c, yes := new(nearestConn), func() bool { return true }
	ordered := func() bool { return c.inOrder }
	c.Session = i.Admission.Open(session.Client{Nearest: yes, InOrder: ordered, Noreply: ordered})
	return c
}

func (c *nearestConn) do(ops ...record.Op) []record.Result {
	results := make([]record.Result, len(ops))
	c.Execute(ops, results)
	return results
}

// see returns the value of a get, "miss" or "error".
func (c *nearestConn) see(key string) string { return seen(c.do(record.Op{Key: []byte(key)})[0]) }

func seen(r record.Result) string {
	switch r.Status {
	case record.Found:
		return string(r.Value)
	case record.NotFound:
		return "miss"
	}
	return "error"
}

func (c *nearestConn) expect(key, want, otherwise string) error {
	if got := c.see(key); got != want {
		return fmt.Errorf("%s: %s reads as %s, want %s", otherwise, key, got, want)
	}
	return nil
}

func setOp(key, value string) record.Op {
	return record.Op{Kind: record.Set, Key: []byte(key), Value: []byte(value)}
}

// write sets count keys, one at a time.
func (c *nearestConn) write(t *testing.T, prefix string, count int) {
	for k := range count {
		if r := c.do(setOp(fmt.Sprint(prefix, k), "new"))[0]; r.Status != record.Stored {
			t.Fatalf("cannot set a key: %v %s", r.Status, r.Detail)
		}
	}
}

func readNearest(cfg *Config) {
	adjust(cfg, func(_ *incarnation, o *member.Options) { o.Config.Reads = config.ReadsNearest })
}

// catchUp is long enough for a probe and a comparison.
const catchUp = 5 * time.Second

// forgiven is long enough for a node to stop avoiding a replica that has left requests unanswered.
const forgiven = 30 * time.Second

// lose loses the requests for which lost returns true, from now on.
func (s *stage) lose(lost func(from, to int, call *message.Call) bool) {
	s.delay(func(from, to int, call *message.Call) time.Duration {
		if lost(from, to, call) {
			return forever
		}
		return 0
	})
}

// missWrites loses the proposals and takeovers for a node, which does not notice that.
func (s *stage) missWrites(node int) {
	time.Sleep(10 * time.Millisecond)
	s.lose(func(_, to int, call *message.Call) bool {
		return to == node && (call.Kind == message.Accept || call.Kind == message.Mutate)
	})
}

// nearestStage plays a scene on nodes that have caught up. Nodes 0 to 2 hold "key" with the value "old".
func nearestStage(change func(*Config), scene func(*stage) error) script {
	return onStage(func(cfg *Config) {
		readNearest(cfg)
		if change != nil {
			change(cfg)
		}
	}, func(s *stage) error {
		s.set(s.t, 0, "key", "old")
		time.Sleep(catchUp + 300*time.Millisecond) // between two probes
		return scene(s)
	})
}

func withSpareNode(cfg *Config) {
	cfg.Nodes, cfg.Founders, cfg.Moving, cfg.Gossiping = 4, 3, true, true
}

const (
	ownWriteLost = "a connection does not see its own write"
	falseMiss    = "a replica without the whole partition reports a miss"
	answersLate  = "a replica answers although it must have stopped"
	needsQuorum  = "a nearest read needs a quorum"
)

// ownWritesOnLaggingReplica writes through a node whose replica gets nothing. Other connections may see the old value.
func ownWritesOnLaggingReplica(s *stage) error {
	for _, key := range []string{"deleted", "piped", "swapped"} {
		s.set(s.t, 0, key, "old")
	}
	s.missWrites(2)
	c, other := s.node(2).nearestConn(), s.node(2).nearestConn()
	c.do(setOp("key", "new"), record.Op{Kind: record.Delete, Key: []byte("deleted")})
	if err := other.expect("key", "old", needsQuorum); err != nil {
		return err
	}
	if piped := c.do(setOp("piped", "new"), record.Op{Key: []byte("piped")}); seen(piped[1]) != "new" {
		return errors.New(ownWriteLost + " in a pipeline")
	}
	s.set(s.t, 0, "swapped", "new")
	swap := setOp("swapped", "lost")
	swap.Kind, swap.CAS = record.CompareAndSwap, c.do(record.Op{Key: swap.Key})[0].CAS
	if status := c.do(swap)[0].Status; status != record.Exists {
		return fmt.Errorf("a cas with a stale token is answered %v", status)
	}
	return errors.Join(c.expect("key", "new", ownWriteLost), c.expect("deleted", "miss", ownWriteLost),
		c.expect("swapped", "new", ownWriteLost))
}

// ownOrderedWrites writes a batch that the nearest replica misses. The node that sends it has no replica.
func ownOrderedWrites(s *stage) error {
	s.missWrites(0)
	c := s.node(3).nearestConn()
	c.inOrder = true
	c.do(setOp("key", "new"), setOp("quiet1", "new"), setOp("quiet2", "new"), setOp("quiet3", "new"))
	c.inOrder = false
	time.Sleep(forgiven)
	return c.expect("key", "new", ownWriteLost)
}

// ownWriteOfLongAgo follows a write that the replica never gets with more than a connection remembers.
func ownWriteOfLongAgo(s *stage) error {
	s.missWrites(1)
	c := s.node(3).nearestConn()
	c.do(setOp("key", "new"))
	c.write(s.t, "later", 200)
	time.Sleep(forgiven)
	return c.expect("key", "new", ownWriteLost)
}

// zoned is a membership that puts node 0 into a zone of its own once apart is set.
type zoned struct {
	membership
	apart *atomic.Bool
}

func (z zoned) View() *ring.View {
	v := z.membership.View()
	for i := range v.Nodes {
		if v.Nodes[i].Zone = "a"; i == 0 && z.apart.Load() {
			v.Nodes[i].Zone = "b"
		}
	}
	return v
}

func withZones(cfg *Config, apart *atomic.Bool) {
	withSpareNode(cfg)
	adjust(cfg, func(inc *incarnation, o *member.Options) { o.Membership = zoned{membership{inc}, apart} })
}

// nearNodeOne makes node 1 the nearest replica of node 3. It is not the coordinator.
func nearNodeOne(cfg *Config) {
	var apart atomic.Bool
	apart.Store(true)
	withZones(cfg, &apart)
}

// ownWriteOnAnotherReplica has a node without a replica check a write on one replica, and then makes another the
// nearest.
func ownWriteOnAnotherReplica() (func(*Config), func(*stage) error) {
	var apart atomic.Bool
	change := func(cfg *Config) {
		apart.Store(false)
		withZones(cfg, &apart)
	}
	return change, func(s *stage) error {
		s.missWrites(1)
		c := s.node(3).nearestConn()
		c.do(setOp("key", "new"))
		if err := c.expect("key", "new", ownWriteLost); err != nil {
			return err
		}
		apart.Store(true)
		time.Sleep(forgiven)
		other := s.node(3).nearestConn()
		return errors.Join(other.expect("key", "old", needsQuorum), c.expect("key", "new", ownWriteLost))
	}
}

// readsStayNearest requires that a connection's writes cost none of its reads a quorum, on a replica and elsewhere.
func readsStayNearest(s *stage) error {
	for _, i := range []int{0, 2, 3} {
		c, counters := s.node(i).nearestConn(), s.node(i).Coordinator.Counters()
		c.write(s.t, "own", 300)
		time.Sleep(time.Second)
		for k := range 300 {
			if err := c.expect(fmt.Sprint("own", k), "new", ownWriteLost); err != nil {
				return err
			}
		}
		if alone, others := counters.NearestGets.Load(), counters.NearestFallbacks.Load(); alone != 300 || others != 0 {
			return fmt.Errorf("node %d counts %d nearest gets and %d fallbacks of 300", i, alone, others)
		}
	}
	return nil
}

// missDuringAMove reads through a node that joins but gets no records, and through one that has left.
func missDuringAMove(s *stage) error {
	s.delay(func(_, _ int, call *message.Call) time.Duration {
		if call.Kind == message.Transfer {
			return 300 * time.Millisecond
		}
		return 0
	})
	var err error
	var readers sync.WaitGroup
	readers.Go(func() {
		joining, leaving := s.node(3).nearestConn(), s.node(2).nearestConn()
		for range 300 {
			err = errors.Join(err, joining.expect("key", "old", falseMiss), leaving.expect("key", "old", falseMiss))
			time.Sleep(20 * time.Millisecond)
		}
	})
	s.move(0, 1, 3)
	s.repair(2) // drops the partition
	readers.Wait()
	return errors.Join(err, s.node(2).nearestConn().expect("key", "old", falseMiss))
}

// missOfAWithheldPartition reads through a replica that was whole, and then withholds the partition.
func missOfAWithheldPartition(s *stage) error {
	s.missWrites(2)
	s.set(s.t, 0, "other", "new")
	s.node(2).Replica.Withhold(0, 0)
	return s.node(2).nearestConn().expect("other", "new", falseMiss)
}

// claimOnLaggingReplica sends the read with which mg begins when it may create the key.
func claimOnLaggingReplica(s *stage) error {
	s.missWrites(2)
	s.remove(0)
	get := record.Op{Key: []byte("key"), Mode: record.Describe}
	claim := record.Op{Key: get.Key, Mode: record.Describe | record.Vivify}
	if got := seen(s.node(2).nearestConn().do(get, claim)[1]); got != "miss" {
		return errors.New("a read that may write sees " + got)
	}
	return nil
}

// quorumIsLost leaves a node alone. It cannot tell that from being cut off.
func quorumIsLost(s *stage) error {
	s.crash(1)
	s.crash(2)
	time.Sleep(2 * time.Second)
	return s.node(0).nearestConn().expect("key", "error", answersLate)
}

func valueExpires(s *stage) error {
	brief := setOp("brief", "new")
	brief.Expiry = uint32(time.Now().Add(2 * time.Second).Unix())
	s.ask(s.t, 0, brief)
	time.Sleep(100 * time.Millisecond)
	err := s.expectAlone(2, "brief", "new")
	time.Sleep(2 * time.Second)
	return errors.Join(err, s.expectAlone(2, "brief", "miss"))
}

// generationEnds ends it on two nodes. The third is not told, but still reaches them.
func generationEnds(s *stage) error {
	for i := range 2 {
		must(s.node(i).Seal.End(s.t.Context()))
	}
	err := s.node(0).nearestConn().expect("key", "error", answersLate)
	time.Sleep(2 * time.Second)
	return errors.Join(err, s.node(2).nearestConn().expect("key", "error", answersLate))
}

// hibernatesAlone cuts off a node that hibernates, so the next generation may be serving.
func hibernatesAlone(s *stage) error {
	s.separate([]int{2}, true)
	s.node(2).Lifecycle.SetSeal(console.SealOpen, true)
	return s.node(2).nearestConn().expect("key", "error", answersLate)
}

func flushable(cfg *Config) { cfg.FlushTick = time.Second }

// flushMissesANode loses the messages of a node whose links still seem healthy.
func flushMissesANode(s *stage) error {
	c := s.node(2).nearestConn()
	if err := c.expect("key", "old", needsQuorum); err != nil {
		return err
	}
	s.lose(func(from, to int, _ *message.Call) bool { return from == 2 || to == 2 })
	must(s.node(0).Keys.FlushAll(s.t.Context(), 0))
	if c.see("key") == "old" {
		return errors.New("a flushed value is returned")
	}
	return nil
}

// nearestScene is a scene, and the mutants that must cause its symptom.
type nearestScene struct {
	name    string
	change  func(*Config)
	scene   func(*stage) error
	symptom string
	mutants []string
}

// sceneOf is for a scene that shares state with its configuration.
func sceneOf(name string, both func() (func(*Config), func(*stage) error), symptom, mutant string) nearestScene {
	change, scene := both()
	return nearestScene{name, change, scene, symptom, []string{mutant}}
}

var nearestScenes = []nearestScene{
	{"restart", withSpareNode, throughGap(whileDown), staleAnswer,
		[]string{"quorum.Unconfirmed", "quorum.ConfirmingQuorum", "replica.AnswersAlone"}},
	{"cut off", withSpareNode, throughGap(whileCutOff), "", nil},
	{"half cut off", withSpareNode, throughGap(whileHalfCutOff), staleAnswer, []string{"quorum.EveryLiveMember"}},
	sceneOf("one-way cut", oneWayCut, staleAnswer, "replica.LinkBack"),
	{"paused", withSpareNode, throughGap(whilePaused), staleAnswer, []string{"confirmed.ContactLife"}},
	{"after a pause", withSpareNode, throughGap(afterAPause), staleAnswer, []string{"confirmed.Gap"}},
	{"flushed record", flushable, flushedAndWrittenAgain, "", nil},
	{"disk refuses", nil, diskRefuses, staleAnswer, []string{"replica.RefusedWrite"}},
	{"own replica refuses", onlyHints, ownReplicaRefuses, staleAnswer, []string{"quorum.OwnRefusal"}},
	{"hint", onlyHints, hintWithoutRecord, staleAnswer, []string{"repair.Hinted"}},
	sceneOf("damage", briefDamage, staleAnswer, "replica.DamageEndsContact"),
	{"move", withSpareNode, missDuringAMove, "", nil},
	{"withheld", nil, missOfAWithheldPartition, falseMiss, []string{"quorum.NearestRefusal"}},

	{"refused cas", withSpareNode, refusedCAS, refusedIsRead, []string{"replica.Doubt", "quorum.OnlySets"}},
	{"compared during a write", nil, comparedDuringAWrite, refusedIsRead, []string{"replica.WriteInFlight"}},
	{"void set", nil, voidSet, refusedIsRead, []string{"quorum.ExposedSet"}},

	{"own writes", nil, ownWritesOnLaggingReplica, ownWriteLost, []string{"quorum.OwnWrite"}},
	{"own ordered writes", withSpareNode, ownOrderedWrites, ownWriteLost, []string{"quorum.OwnOrderedWrite"}},
	{"own write of long ago", nearNodeOne, ownWriteOfLongAgo, ownWriteLost, []string{"quorum.MissedWrite"}},
	sceneOf("own write on another replica", ownWriteOnAnotherReplica, ownWriteLost, "quorum.SameReplica"),

	{"claim", nil, claimOnLaggingReplica, "a read that may write", []string{"quorum.NearestClaim"}},
	{"expiry", nil, valueExpires, "", nil},
	{"lost quorum", nil, quorumIsLost, "", nil},
	{"ended", nil, generationEnds, answersLate, []string{"quorum.ContactQuorum", "quorum.ContactRefusal"}},
	{"hibernating", nil, hibernatesAlone, answersLate, []string{"keyspace.NearestGate"}},
	{"flush", flushable, flushMissesANode, "a flushed value", []string{"keyspace.NearestFlush"}},

	{"reads stay nearest", withSpareNode, readsStayNearest, "", nil},
	{"conditional writes", nil, conditionalWritesAreConfirmed, "", nil},
	{"large values", withSpareNode, largeRemoteValues, "", nil},
	{"member is gone", nil, memberIsGone, "", nil},
	{"idle", nil, idleClusterOnlyProbes, "", nil},
}

func TestNearestReads(t *testing.T) {
	for _, s := range nearestScenes {
		t.Run(s.name, func(t *testing.T) { checkScript(t, nearestStage(s.change, s.scene)) })
	}
	check(t, "random faults", playNearest)
}

func TestNearestReadMutants(t *testing.T) {
	for _, s := range nearestScenes {
		for _, name := range s.mutants {
			t.Run(name, func(t *testing.T) { catchScript(t, s.symptom, nearestStage(s.change, s.scene), name) })
		}
	}
}

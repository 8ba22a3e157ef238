package sim

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// zoneScenarios are part of TestSim. Their origins count votes.
func zoneScenarios() (all []Scenario) {
	for _, s := range []Scenario{
		base("cuts and restarts"),
		with(base("rivals for keys that come and go"), func(s *Scenario) {
			s.Load, s.Config.Disks = Load{Clients: 5, Ops: 10, Keys: 2, Conditional: true}, Disks{Busy: 8}
		}),
		with(base("the real store, quick restarts"), func(s *Scenario) {
			s.Config.RealStore, s.Trouble = true, Trouble{Quick: true}
		}),
		with(base("5:3:3, touched"), func(s *Scenario) {
			touching(s)
			s.Config.Nodes, s.Config.Quorum = 6, ring.Quorum{N: 5, R: 3, W: 3}
		}),
		with(base("partitions move"), moving),
		with(base("partitions grow and shrink"), resizing),
		with(base("promises of whole partitions"), widely),
		with(base("purge"), purging),
		with(with(base("flush_all, partitions move"), moving), flushing),
		with(base("flush_all, takeovers"), flushedTakeovers),
	} {
		s.Name = "zones, " + s.Name
		s.Config.zones, s.Config.Faults.Doubt = 3, min(s.Config.Faults.Doubt, 10)
		s.Load.Ops = max(s.Load.Ops, 16)
		all = append(all, s)
	}
	return all
}

// patient keeps a node from taking over its clients' writes for a quarter of the timeout.
func (s *stage) patient(node int) {
	for range 200 {
		s.node(node).Pace.Writes.Observe(s.Timeout)
	}
}

// setIsChosen sets the key "key" through a node. When that succeeds, each group of nodes must have a majority that
// stores the value at one ballot.
func (s *stage) setIsChosen(node int, groups ...[]int) error {
	s.patient(node)
	if status := s.once(node, record.Set, "new"); status != record.Stored {
		return fmt.Errorf("the set returns %v", status)
	}
	for _, group := range groups {
		most, holders := 0, map[record.Ballot]int{}
		for _, i := range group {
			if enc := s.nodes[i].disk.copyRecords()["key"]; strings.HasSuffix(string(enc), "new") {
				holders[record.PeekBallot(enc)]++
				most = max(most, holders[record.PeekBallot(enc)])
			}
		}
		if 2*most <= len(group) {
			return fmt.Errorf("%s: nodes %v hold it at %v", notChosen, group, holders)
		}
	}
	return nil
}

const notChosen = "an acknowledged write is not chosen"

var replicas = []int{0, 1, 2}

// voteOfARefusal has the disks of nodes 1 and 2 refuse a write for a while.
func (s *stage) voteOfARefusal() error {
	for _, i := range []int{1, 2} {
		s.disks[i].busy.Store(true)
		time.AfterFunc(100*time.Millisecond, func() { s.disks[i].busy.Store(false) })
	}
	return s.setIsChosen(1, replicas)
}

// voteInALaterEra has nodes 1 and 2 enter an era that node 0 has not heard of, after it has written the key.
func (s *stage) voteInALaterEra() error {
	s.set(s.t, 0, "key", "old")
	s.patient(1)
	s.delay(func(_, _ int, call *message.Call) time.Duration {
		if call.Kind == message.Mutate && s.node(1).Replica.Era() == 0 {
			return 30 * time.Millisecond
		}
		return 0
	})
	time.AfterFunc(10*time.Millisecond, func() {
		for _, i := range []int{1, 2} {
			s.tell(i, message.Request{Kind: message.Eras, Epoch: 1, Era: 1})
		}
	})
	return s.setIsChosen(1, replicas)
}

// votesOfTwoBallots has only node 1 accept the first proposal of a write, and only node 0 the second.
func (s *stage) votesOfTwoBallots() error {
	var proposals atomic.Int32
	s.delay(func(_, to int, call *message.Call) time.Duration {
		if to == 1 && call.Kind == message.Prepare && proposals.Load() == 1 {
			return forever // so the retry does not find the first proposal
		}
		if to == 1 && call.Kind == message.Accept {
			n := proposals.Add(1)
			s.disks[0].busy.Store(n == 1)
			s.disks[1].busy.Store(n == 2)
			s.disks[2].busy.Store(n <= 2)
			if n > 2 {
				return 50 * time.Millisecond
			}
		}
		return 0
	})
	s.atStamps(func(n int32) {
		if n >= beforeRetry {
			time.Sleep(10 * time.Millisecond) // every replica answers, and votes, before the next step
		}
	})
	return s.setIsChosen(1, replicas)
}

func withSpares(cfg *Config) {
	inZones(cfg)
	cfg.Nodes, cfg.Founders = 5, 3
}

// beginMove tells some nodes that node 3 replaces node 1, and makes the accepts of nodes 2 and 3 late.
func (s *stage) beginMove(nodes ...int) {
	s.delay(func(from, to int, call *message.Call) time.Duration {
		if call.Kind == message.Accept && to >= 2 {
			return 100 * time.Millisecond
		}
		return 0
	})
	joint := ring.Configuration{Epoch: 2, Members: nodeIDs(0, 1, 2), Next: nodeIDs(0, 2, 3)}
	for _, i := range nodes {
		if status := s.tell(i, message.Request{Kind: message.Configure,
			Configuration: joint}).Status; status != message.OK {
			s.t.Fatalf("node %d refuses the configuration: %v", i, status)
		}
	}
	time.Sleep(2 * time.Second)
}

// votesDuringAMove has only old members vote at first.
func (s *stage) votesDuringAMove() error {
	s.beginMove(0, 1, 2, 3)
	return s.setIsChosen(1, replicas, []int{0, 2, 3})
}

// votesOfALaterEpoch does the same with an origin that has not heard of the move.
func (s *stage) votesOfALaterEpoch() error {
	s.beginMove(0, 1, 2, 3)
	if epoch := s.node(4).Table.Configuration(0).Epoch; epoch != 1 {
		s.t.Fatalf("node 4 is in epoch %d", epoch)
	}
	return s.setIsChosen(4, replicas, []int{0, 2, 3})
}

// voteWithoutItsValue has a gat share a round with a write for which votes are sent. Its value is too large for a note.
func (s *stage) voteWithoutItsValue() error {
	value := strings.Repeat("v", 2000)
	s.set(s.t, 1, "key", value)
	time.Sleep(50 * time.Millisecond)
	s.patient(1)
	s.delay(func(_, _ int, call *message.Call) time.Duration {
		if call.Kind == message.Accept {
			return 40 * time.Millisecond
		}
		return 0
	})
	s.net.mu.Lock()
	s.net.distance = func(_, to int) time.Duration { return time.Duration(1-min(to, 1)) * 10 * time.Millisecond }
	s.net.mu.Unlock()
	touch := record.Op{Kind: record.Touch, Key: []byte("key"), Expiry: 1 << 31}
	go s.ask(s.t, 0, touch) // the next two wait for it together
	time.Sleep(time.Millisecond)
	touch.Expiry++
	go s.ask(s.t, 1, touch)
	time.Sleep(4 * time.Millisecond)
	gat := record.Op{Kind: record.GetAndTouch, Key: []byte("key"), Expiry: 1<<31 + 2}
	if got := s.ask(s.t, 1, gat).Value; string(got) != value {
		return fmt.Errorf("the gat returns %d bytes", len(got))
	}
	if s.node(0).Coordinator.Counters().Folded.Load() != 2 {
		s.t.Fatal("the gat has shared no round")
	}
	return nil
}

// countsNoVotes requires that a write through a node neither asks for votes nor causes any.
func (s *stage) countsNoVotes(node int) error {
	var asked atomic.Bool
	s.delay(func(_, _ int, call *message.Call) time.Duration {
		asked.CompareAndSwap(false, call.Kind == message.Vote || len(call.Origins) > 0)
		return 0
	})
	if err := s.setIsChosen(node, replicas); err != nil {
		return err
	}
	if time.Sleep(50 * time.Millisecond); asked.Load() {
		return errors.New("votes are asked for")
	}
	return nil
}

func voteScripts() map[string]scriptedTale {
	quietEras := func(cfg *Config) { cfg.zones, cfg.FlushTick = 3, time.Hour }
	through := func(node int) func(*stage) error { return func(s *stage) error { return s.countsNoVotes(node) } }
	return map[string]scriptedTale{
		"a refusal is no vote":    {onStage(inZones, (*stage).voteOfARefusal), "votes.Accepted", notChosen},
		"a vote follows the sync": {onStage(inZones, (*stage).voteOfARefusal), "votes.Durable", notChosen},
		"a flushed proposal gets no vote": {onStage(quietEras, (*stage).voteInALaterEra), "votes.Accepted",
			notChosen},
		"ballots are counted apart":      {onStage(inZones, (*stage).votesOfTwoBallots), "votes.OneBallot", notChosen},
		"a move needs both quorums":      {onStage(withSpares, (*stage).votesDuringAMove), "votes.Joint", notChosen},
		"votes count in their own epoch": {onStage(withSpares, (*stage).votesOfALaterEpoch), "votes.Epoch", notChosen},
		"a vote has the whole result": {onStage(inZones, (*stage).voteWithoutItsValue), "votes.WholeResult",
			"0 bytes"},
		"no votes without zones":          {play: onStage(nil, through(1))},
		"none in the coordinator's zone":  {play: onStage(withSpares, through(3))},
		"none if its zone has the quorum": {play: onStage(func(cfg *Config) { cfg.zones = 2 }, through(1))},
	}
}

func TestVotes(t *testing.T) {
	for name, tale := range voteScripts() {
		t.Run(name, func(t *testing.T) { checkScript(t, tale.play) })
	}
}

func TestVoteMutants(t *testing.T) {
	for name, tale := range voteScripts() {
		if tale.mutant != "" {
			t.Run(name, func(t *testing.T) { catchScript(t, tale.symptom, tale.play, tale.mutant) })
		}
	}
}

package sim

import (
	"fmt"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// Scenario is a cluster, what clients do to it and what goes wrong.
type Scenario struct {
	Name    string
	Config  Config
	Load    Load
	Trouble Trouble
	// Faultless makes every operation that fails a Fault.
	Faultless bool
	// ChecksSums makes it a Fault if a replica's sums do not match its records in the end. It needs the plain volume.
	ChecksSums bool
	// End, if not nil, looks at the cluster when clients and trouble have ended.
	End func(*Cluster)
}

// Outcome of one history.
type Outcome struct {
	History  []porcupine.Operation
	Unknown  int    // operations of unknown outcome, reads that got no answer included
	Denied   int    // mutations that were definitely not applied
	Fault    string // what was wrong at the end; see settled
	Messages int
	Counters map[string]uint64
}

// Run plays s with the given seed. Call it inside a synctest bubble.
func (s Scenario) Run(seed uint64) Outcome {
	cfg := s.Config
	cfg.Seed = seed
	c := NewCluster(cfg)
	if cfg.zones > 0 {
		time.Sleep(time.Second + time.Millisecond) // the coordinators learn the zones
		for _, n := range c.nodes {                // otherwise most writes would be taken over before their votes arrive
			n.current().Pace.Writes.Observe(10 * time.Millisecond)
		}
	}
	if s.Trouble.Near {
		for k := range s.Load.Keys {
			c.hot = append(c.hot, ring.PartitionOf(ring.Hash(fmt.Appendf(nil, "key%d", k)), cfg.Partitions))
		}
	}
	h := &history{start: time.Now(), ops: c.begunWith()}
	stop := make(chan struct{})
	var clients, nemesis sync.WaitGroup
	nemesis.Go(func() { c.nemesis(s.Trouble, stop) })
	if cfg.Snapshots {
		nemesis.Go(func() { c.snapshots(stop) })
	}
	if s.Trouble.Scales {
		nemesis.Go(func() { c.scale(stop) })
	}
	for i := range s.Load.Clients {
		clients.Go(func() {
			cl := &client{c: c, h: h, id: i, r: rng{seed: mix(seed, 77, uint64(i))}, load: s.Load, seen: map[string]record.Version{}}
			if s.Trouble.Sick {
				cl.avoids = 1
			}
			cl.run()
		})
	}
	for i := range 2 * min(s.Load.Flushes, 1) {
		clients.Go(func() { c.flusher(h, i, s.Load) })
	}
	clients.Wait()
	close(stop)
	nemesis.Wait()
	if s.End != nil {
		s.End(c)
	}
	fault, counters := "", map[string]uint64{}
	if s.Trouble.Scales {
		fault = c.settled(h, s.Load.Keys)
	} else if s.Faultless {
		fault = h.failure
	} else if s.ChecksSums {
		fault = c.wrongSum(counters)
	}
	out := Outcome{
		Fault: fault, History: h.sorted(), Unknown: h.unknown, Denied: h.denied, Messages: c.net.messages(),
		Counters: counters,
	}
	for _, n := range c.nodes {
		if n.current() == nil {
			c.crash(n.index) // it has never come so far
			continue
		}
		q := n.current().Coordinator.Counters()
		out.Counters["sticky"] += q.StickyRounds.Load()
		out.Counters["wides"] += q.Wides.Load()
		out.Counters["wide_rounds"] += q.WideRounds.Load()
		out.Counters["seals"] += q.Rewrites.Load()
		out.Counters["write_backs"] += q.WriteBacks.Load()
		out.Counters["hedges"] += q.Hedges.Load()
		out.Counters["takeovers"] += q.Takeovers.Load()
		out.Counters["yielded"] += q.Yielded.Load()
		out.Counters["decided_by_votes"] += q.DecidedByVotes.Load()
		out.Counters["ordered"] += q.OrderedMutations.Load()
		out.Counters["out_of_order"] += q.OutOfOrder.Load()
		out.Counters["summed"] += q.SummedDigests.Load()
		out.Counters["retries"] += q.Retries.Load()
		out.Counters["folded"] += q.Folded.Load()
		out.Counters["wrong_epochs"] += n.current().Replica.Counters().WrongEpochs.Load()
		out.Counters["purged"] += n.current().Repairer.Counters().Purged.Load()
		out.Counters["loaded"] += n.current().Topology.Mover().Counters().LoadedRecords.Load()
		hints := n.current().Hints.Counters()
		out.Counters["hints"] += hints.Added.Load()
		out.Counters["hints_dropped"] += hints.Dropped.Load()
		out.Counters["handed_off"] += hints.HandedOff.Load()
		for p := range c.Partitions {
			out.Counters["epochs"] = max(out.Counters["epochs"], uint64(n.current().Table.Configuration(ring.Partition(p)).Epoch))
		}
		c.crash(n.index)
	}
	out.Counters["joined"], out.Counters["drained"] = c.joined.Load(), c.drained.Load()
	out.Counters["flushes"] = uint64(h.flushes)
	out.Counters["snapshots"] = uint64(len(c.bucket.complete))
	c.net.checkUsedUp()
	return out
}

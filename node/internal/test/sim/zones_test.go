package sim

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// These scripts count what a command costs between zones.

func inZones(cfg *Config) { cfg.zones = 3 }

// zoneTrip is a round trip between zones. It dwarfs the simulator's other delays.
const zoneTrip = 200 * time.Millisecond

// setZoneTrip makes a round trip between two zones take that much longer.
func (c *Cluster) setZoneTrip(d time.Duration) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.net.distance = func(from, to int) time.Duration {
		if from%c.zones == to%c.zones {
			return 0
		}
		return d / 2
	}
}

// farApart is a stage whose nodes are used to zoneTrip. Nodes 0 to 2 are the replicas, and node 0 has the partition's
// promise.
func farApart(cfg *Config) {
	inZones(cfg)
	cfg.Nodes, cfg.Founders, cfg.Timeout, cfg.WideAfter = 6, 3, 50*zoneTrip, 32
}

func (s *stage) spread() {
	for _, n := range s.nodes {
		for range 200 {
			n.current().Pace.Writes.Observe(zoneTrip)
			n.current().Pace.Reads.Observe(zoneTrip)
		}
	}
	time.Sleep(2 * time.Second)
	s.setZoneTrip(zoneTrip)
}

// exchange is a command with its result, and the round trips between zones that it may wait for.
type exchange struct {
	op     record.Op
	status record.Status
	trips  float64
}

const anyTrips = 100

// play sends the steps for one key through a node.
func (s *stage) play(node int, key string, steps []exchange) error {
	client, results := s.node(node).session(), make([]record.Result, 1)
	defer client.Close()
	for _, step := range steps {
		began := time.Now()
		step.op.Key, step.op.CAS = []byte(key), results[0].CAS
		client.Execute([]record.Op{step.op}, results)
		trips := float64(2*time.Since(began)/zoneTrip) / 2
		if results[0].Status != step.status || trips > step.trips {
			return fmt.Errorf("%v through node %d returns %v after %g round trips; want %v after %g",
				step.op.Kind, node, results[0].Status, trips, step.status, step.trips)
		}
	}
	return nil
}

// A write takes one round trip through a replica, and through a node that is none, in any zone.
func TestRoundTripsBetweenZones(t *testing.T) {
	one := []byte("1")
	checkScript(t, onStage(farApart, func(s *stage) error {
		s.spread()
		defer time.Sleep(s.Timeout) // the last write ends at its coordinator
		for node := range s.Nodes {
			refusal := 2.0 // forwarding, and the prepare
			if node%3 == 0 {
				refusal = 1
			}
			err := s.play(node, fmt.Sprint("key", node), []exchange{
				{record.Op{Kind: record.Incr, Delta: 1}, record.NotFound, refusal},
				{record.Op{Kind: record.Add, Value: one}, record.Stored, 1},
				{record.Op{Kind: record.Incr, Delta: 1}, record.Counted, 1},
				{record.Op{Kind: record.Set, Value: one}, record.Stored, 1},
				{record.Op{Kind: record.Get}, record.Found, 1},
				{record.Op{Kind: record.CompareAndSwap, Value: one}, record.Stored, 1},
				{record.Op{Kind: record.Add, Value: one}, record.NotStored, refusal},
				{record.Op{Kind: record.Touch, Expiry: 1 << 31}, record.Touched, 1},
				{record.Op{Kind: record.Delete}, record.Deleted, 1},
			})
			if err != nil {
				return err
			}
		}
		return nil
	}))
}

// The prepare that makes a coordinator renew the partition's promise is not outbid by that.
func TestRenewalOutbidsNoWrite(t *testing.T) {
	checkScript(t, onStage(promisingWidely, func(s *stage) error {
		s.delay(func(_, _ int, call *message.Call) time.Duration {
			if call.Kind == message.Accept {
				return 20 * time.Millisecond
			}
			return 0
		})
		s.widen()
		if retries := s.node(0).Coordinator.Counters().Retries.Load(); retries > 0 {
			return fmt.Errorf("the write was repeated %d times", retries)
		}
		return nil
	}))
}

// A touch and a refused add send no stored value between replicas that agree.
func TestValuesStayWhereTheyAre(t *testing.T) {
	for _, size := range []int{100, 1000, 10_000} {
		checkScript(t, onStage(inZones, func(s *stage) error {
			value := strings.Repeat("v", size)
			s.set(s.t, 1, "key", value)
			time.Sleep(10 * time.Millisecond)
			var carriers int
			s.net.watch(func(frame []byte) {
				if strings.Contains(string(frame), value) {
					carriers++
				}
			})
			touch := exchange{record.Op{Kind: record.Touch, Expiry: 1 << 31}, record.Touched, anyTrips}
			add := exchange{record.Op{Kind: record.Add, Value: []byte("1")}, record.NotStored, anyTrips}
			if err := s.play(1, "key", []exchange{touch, add}); err != nil {
				return err
			}
			if s.net.watch(nil); carriers > 0 {
				return fmt.Errorf("%d messages have carried the value of %d bytes", carriers, size)
			}
			return s.reads(s.t, 2, "key", value)
		}))
	}
}

// When the delay between zones jumps, every write is taken over twice. Its three coordinators must not outbid each
// other until its deadline.
func TestTakeoversAfterAJumpInDelay(t *testing.T) {
	eachSeed(t, shareOfSeeds(100, 3), func(t *testing.T, seed uint64) error {
		many := func(cfg *Config) { cfg.Seed, cfg.zones, cfg.Nodes, cfg.Partitions = seed, 3, 6, 16 }
		return playScript(t, onStage(many, (*stage).jumpInDelay))
	})
}

func (s *stage) jumpInDelay() error {
	for i := range 60 {
		s.set(s.t, i%s.Nodes, "usual", "value")
	}
	s.setZoneTrip(zoneTrip)
	var clients sync.WaitGroup
	failures, leaves := make([]error, 60), map[int]bool{}
	for i := range failures {
		key := fmt.Sprint("key", i)
		leaf := message.Leaf(ring.Hash([]byte(key)))
		if leaves[leaf] { // the keys could share a promise, and would not be uncontended
			continue
		}
		leaves[leaf] = true
		clients.Go(func() {
			set := exchange{record.Op{Kind: record.Set, Value: []byte("value")}, record.Stored, anyTrips}
			failures[i] = s.play(i%s.Nodes, key, []exchange{set})
		})
	}
	clients.Wait()
	return errors.Join(failures...)
}

// watch shows each frame to f from now on, one at a time. f may be nil.
func (n *network) watch(f func(frame []byte)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.watcher = f
}

// A coordinator that stalls in a round is taken over. It must not take its stall for the length of its rival's rounds.
func TestPauseEndsWhenTheRivalHasFinished(t *testing.T) {
	checkScript(t, onStage(nil, func(s *stage) error {
		const stall = 400 * time.Millisecond
		s.set(s.t, 0, "key", "old")
		time.Sleep(10 * time.Millisecond)
		s.net.hold(0, stall)
		go s.once(0, record.Set, "stalled")
		time.Sleep(stall / 2)
		rival := s.newRival()
		if !rival.accept("rival", 1, 2) {
			s.t.Fatal("the rival's value is refused")
		}
		time.Sleep(stall / 2)
		rival.accept("rival", 0)
		began := time.Now()
		status := s.once(0, record.Set, "new")
		if took := time.Since(began); status != record.Stored || took > stall/8 {
			return fmt.Errorf("the next set returns %v after %v", status, took)
		}
		return nil
	}))
}

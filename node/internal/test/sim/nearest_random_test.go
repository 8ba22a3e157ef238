package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"kai/node/record"
)

// playNearest has connections increment counters and race with cas, while the nemesis cuts links, pauses and restarts
// nodes, and moves partitions. None may read less than it has counted itself, or the value of a refused write.
func playNearest(seed uint64) error {
	scenario := base("")
	cfg, trouble := scenario.Config, scenario.Trouble
	cfg.Seed, cfg.Nodes, cfg.Founders, cfg.Moving, cfg.Gossiping, cfg.Repairing = seed, 5, 4, true, true, true
	cfg.Faults.Drop = 1 // a lost probe ends a contact
	trouble.Moves, trouble.Pauses = true, true
	readNearest(&cfg)
	c := NewCluster(cfg)
	defer c.end()
	if !c.awaitNearestReads() {
		return errors.New("no get was answered by one replica")
	}
	stop, faults := make(chan struct{}), make([]error, len(c.nodes))
	var clients, nemesis sync.WaitGroup
	nemesis.Go(func() { c.nemesis(trouble, stop) })
	readers := make([]nearestClient, len(c.nodes))
	for i := range readers {
		readers[i] = nearestClient{node: c.nodes[i], r: rng{seed: mix(seed, 79, uint64(i))}, read: map[string]bool{}}
		clients.Go(func() { faults[i] = readers[i].run() })
	}
	clients.Wait()
	close(stop)
	nemesis.Wait()
	read := map[string]bool{}
	for _, reader := range readers {
		maps.Copy(read, reader.read)
	}
	for _, writer := range readers {
		if i := slices.IndexFunc(writer.refused, func(value string) bool { return read[value] }); i >= 0 {
			faults = append(faults, fmt.Errorf("%s: %s", refusedIsRead, writer.refused[i]))
		}
	}
	return errors.Join(faults...)
}

// awaitNearestReads reports whether most nodes come to answer a get from one replica.
func (c *Cluster) awaitNearestReads() bool {
	for range 60 {
		time.Sleep(500 * time.Millisecond)
		alone := 0
		for _, n := range c.nodes {
			n.current().nearestConn().see("absent")
			alone += int(min(1, n.current().Coordinator.Counters().NearestGets.Load()))
		}
		if alone > len(c.nodes)/2 {
			return true
		}
	}
	return false
}

// nearestClient is one client of playNearest.
type nearestClient struct {
	node    *node
	r       rng
	conn    *nearestConn
	counted map[string]uint64 // by conn
	read    map[string]bool   // values
	refused []string          // values
}

func (n *nearestClient) run() error {
	var inc *incarnation
	for step := range 300 {
		time.Sleep(n.r.between(0, 8*time.Millisecond))
		if now := n.node.current(); now != inc {
			inc, n.conn, n.counted = now, now.nearestConn(), map[string]uint64{}
		}
		switch {
		case !inc.alive():
		case n.r.chance(50):
			n.race(fmt.Sprint("value ", step, " of node ", n.node.index))
		default:
			if err := n.count(); err != nil && inc.alive() {
				return err
			}
		}
	}
	return nil
}

// race reads one of a few keys, and may then write a value that no other write has.
func (n *nearestClient) race(value string) {
	write := setOp(fmt.Sprint("raced", n.r.intn(3)), value)
	found := n.conn.do(record.Op{Key: write.Key})[0]
	n.read[seen(found)] = true
	switch {
	case n.r.chance(60):
		return
	case n.r.chance(20):
	case found.Status == record.Found:
		write.Kind, write.CAS = record.CompareAndSwap, found.CAS
	default:
		write.Kind = record.Add
	}
	if status := n.conn.do(write)[0].Status; status != record.Stored && status != record.Unknown {
		n.refused = append(n.refused, value)
	}
}

// count increments a counter, or reads it.
func (n *nearestClient) count() error {
	key := fmt.Sprint("key", n.r.intn(40))
	if n.r.chance(50) {
		incr := record.Op{Kind: record.Incr, Key: []byte(key), Delta: 1, Mode: record.Vivify, Initial: 1}
		n.counted[key] = max(n.counted[key], n.conn.do(incr)[0].Number)
		return nil
	}
	got := n.conn.see(key)
	if count, _ := strconv.ParseUint(got, 10, 64); got != "error" && count < n.counted[key] {
		return fmt.Errorf("%s: node %d reads %s as %s after %d", ownWriteLost, n.node.index, key, got, n.counted[key])
	}
	return nil
}

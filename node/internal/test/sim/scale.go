package sim

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// settleWithin is how long nodes may take to hand over what they hold, and the others to have it all, once trouble has ended.
const settleWithin = 30 * time.Second

// scale is an autoscaling group and its operator, until stop is closed: nodes hand over what they hold and leave, for good or for a while, one ends
// without a word, and new ones join. All that may join have joined when it returns, and who leaves has left, unless that fails.
func (c *Cluster) scale(stop <-chan struct{}) {
	r := rng{seed: mix(c.seed, 2323)}
	var leaving sync.WaitGroup
	defer leaving.Wait()
	next, killed := c.Founders, false
	for {
		select {
		case <-stop:
			for ; next < len(c.nodes); next++ {
				c.join(next)
			}
			return
		case <-time.After(r.between(10*time.Millisecond, 150*time.Millisecond)):
		}
		i, back, rest := r.intn(len(c.nodes)), r.chance(40), r.between(10*time.Millisecond, 400*time.Millisecond)
		inc := c.nodes[i].current()
		switch what := r.intn(10); {
		case what < 3 && next < len(c.nodes):
			c.join(next)
			next++
		case inc == nil || !inc.alive():
		case c.staying() <= c.least() || what != 3 && !killed && c.staying() <= c.least()+1: // one may yet be killed
		case what == 3 && !killed && c.Quorum.W < c.Quorum.N && !c.Shrinks && c.replicated():
			killed = true
			c.nodes[i].out.Store(true)
			c.crash(i)
		case !inc.Drain.Stopping() && (!c.Shrinks || inc.Drain.SetDrain(true, true) == nil):
			leaving.Go(func() {
				if c.drain(inc) && back {
					time.Sleep(rest)
					c.join(i)
				}
			})
		}
	}
}

// join starts a node that is not to be left out any more.
func (c *Cluster) join(i int) {
	c.start(i)
	c.nodes[i].out.Store(false)
	c.joined.Add(1)
}

// least is how many nodes may be left.
func (c *Cluster) least() int {
	if c.Shrinks {
		return 1
	}
	return c.Quorum.N
}

// staying counts the nodes that run, or will again, and are not to leave.
func (c *Cluster) staying() (count int) {
	for _, n := range c.nodes {
		if inc := n.current(); inc != nil && !n.out.Load() && !inc.Drain.Stopping() {
			count++
		}
	}
	return count
}

// drain stops a node as SIGTERM does, and reports whether it handed over and left. A node that exits without a
// handover is restarted on its disk.
func (c *Cluster) drain(inc *incarnation) bool {
	start := time.Now()
	result := inc.Drain.Stop(inc.ctx, nil)
	if !inc.alive() || !result.Drained && time.Since(start) >= settleWithin {
		return false // a stuck drain stays as it is, for misplaced to report
	}
	inc.out.Store(true)
	c.crash(inc.index)
	if !result.Drained {
		c.start(inc.index)
		inc.out.Store(false)
		return false
	}
	c.drained.Add(1)
	return true
}

// settled waits until all is where it should be, and then has all keys read through every node, which shows what was lost. It tells what is wrong, or nothing.
func (c *Cluster) settled(h *history, keys int) string {
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		why := c.misplaced()
		if why == "" {
			break
		}
		if time.Since(start) > settleWithin {
			return why
		}
	}
	for _, n := range c.nodes {
		if inc := n.current(); inc != nil && inc.alive() {
			for k := range keys {
				if why := inc.read(h, fmt.Sprintf("key%d", k)); why != "" {
					return why
				}
			}
		}
	}
	return ""
}

// replicated reports whether all partitions can do without any one node: at first they may be at fewer nodes than they should be.
func (c *Cluster) replicated() bool {
	return !slices.ContainsFunc(c.newestOf(), func(conf ring.Configuration) bool { return len(conf.Members) < c.Quorum.N })
}

// newestOf is the newest configuration of each partition that any node knows which runs.
func (c *Cluster) newestOf() []ring.Configuration {
	newest := slices.Clone(c.first)
	for _, n := range c.nodes {
		if inc := n.current(); inc != nil && inc.alive() {
			for p, conf := range inc.configurations() {
				if conf.Epoch > newest[p].Epoch {
					newest[p] = conf
				}
			}
		}
	}
	return newest
}

// misplaced says which partition is not held by as many live nodes as it should be, or is still to move, as far as any node knows; or which slot is two nodes'.
func (c *Cluster) misplaced() string {
	stays, slots, replicas := map[ring.NodeID]bool{}, map[int]ring.NodeID{}, 0
	for _, n := range c.nodes {
		inc := n.current()
		if inc == nil {
			continue
		}
		w, _ := inc.heard(n)
		if other := slots[w.slot]; w.slot >= 0 && other != "" {
			return fmt.Sprintf("slot %d is that of nodes %s and %s", w.slot, other, n.id)
		}
		slots[w.slot] = n.id
		if stays[n.id] = inc.alive() && !w.draining && w.slot >= 0; stays[n.id] {
			replicas = min(replicas+1, c.Quorum.N)
		}
	}
	for p, conf := range c.newestOf() {
		if len(conf.Next) > 0 || len(conf.Members) != replicas || slices.ContainsFunc(conf.Members, func(id ring.NodeID) bool { return !stays[id] }) {
			return fmt.Sprintf("partition %d is at %+v, of those who stay: %v", p, conf, stays)
		}
	}
	return ""
}

// read reads a key for certain.
func (i *incarnation) read(h *history, key string) string {
	s := i.session()
	defer s.Close()
	var res [1]record.Result
	for range 20 {
		call := time.Since(h.start)
		s.Execute([]record.Op{{Kind: record.Get, Key: []byte(key)}}, res[:])
		ret := time.Since(h.start)
		if st := res[0].Status; st == record.Found || st == record.NotFound {
			h.ops = append(h.ops, porcupine.Operation{ClientId: 800 + i.index, Input: input{kind: record.Get, key: key, from: call, to: ret},
				Output: output{status: st, value: string(res[0].Value), token: res[0].CAS}, Call: int64(call), Return: int64(ret)})
			return ""
		}
		time.Sleep(i.c.Timeout / 4) // a read fails at once while its links are wrongly held for dead
	}
	return fmt.Sprintf("node %s cannot read %s: %s", i.id, key, res[0].Detail)
}

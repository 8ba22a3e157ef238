package drain

import (
	"cmp"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

type emptyLog struct{ Log }

func (emptyLog) Finish(context.Context) (int, error) { return 0, nil }

func TestStopWaitsForClientInput(t *testing.T) {
	const second, endless = time.Second, time.Hour
	withLog := func(_ *Options, c *Cluster) { c.Log = emptyLog{} }
	noDrain := func(o *Options, _ *Cluster) { o.Timeout = 0 }
	// Node a has the input. The first of the stopped nodes must exit within three seconds after the given time.
	for name, tt := range map[string]struct {
		size         int
		tune         func(*Options, *Cluster)
		stop, down   string
		input, after time.Duration
		snapshot     bool
	}{
		"restart":               {size: 3, stop: "a", input: 10 * second, after: 10 * second},
		"until the deadline":    {size: 3, stop: "a", tune: noBucket, input: endless, after: drainTimeout - 6*second},
		"a snapshot may follow": {size: 3, stop: "a", input: endless, after: drainTimeout / 2},
		"a snapshot follows":    {size: 1, stop: "a", input: endless, after: drainTimeout / 4, snapshot: true},
		"the log follows": {size: 1, stop: "a", input: endless, after: drainTimeout / 4, snapshot: true,
			tune: withLog},
		"a hibernation follows": {size: 1, stop: "a", input: endless, after: 2 * second, snapshot: true,
			tune: func(o *Options, _ *Cluster) { o.Hibernate = true }},
		"peers keep the quorum": {size: 3, stop: "bca", input: 6 * second, after: 6 * second, snapshot: true},
		"a peer is not needed":  {size: 4, stop: "da", tune: noBucket, input: endless},
		"no quorum":             {size: 3, stop: "a", down: "bc", tune: noBucket, input: endless},
		"no drain timeout":      {size: 3, stop: "a", tune: noDrain, input: 10 * second, after: 10 * second},
		"nor an end":            {size: 3, stop: "a", tune: noDrain, input: endless, after: InputWithoutDrain},
		"nor a peer that stays": {size: 3, stop: "bca", tune: noDrain, input: 6 * second, after: 6 * second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, tt.size, tt.tune)
				w.node("a").inputUntil = time.Now().Add(tt.input)
				for _, id := range nodeIDs(tt.down) {
					w.node(id).down.Store(true)
				}
				began := time.Now()
				w.stop(tt.stop)
				// Writes are refused only while input delays the last upload of the log.
				since := w.node("a").onlyNoreply.Load()
				refuses := since != nil
				if refuses != (name == "the log follows") || refuses && since.Sub(began).Round(second) != 2*second {
					t.Errorf("the stop began at %v, and refused writes from %v", began, since)
				}
				n := w.node(nodeIDs(tt.stop)[0])
				if n.took < tt.after || n.took > tt.after+3*second || (n.result.Snapshot != "") != tt.snapshot {
					t.Errorf("stopped after %v with %+v, want %v\n%s", n.took, n.result, tt.after, &n.log)
				}
			})
		})
	}
}

// Node a has noreply clients, which are idle at the signal. No stop may take their quorum before its port has ended.
func TestStopEndsNoreplyClientsBeforeTheQuorum(t *testing.T) {
	const moment = 400 * time.Millisecond
	for name, tt := range map[string]struct {
		size         int
		tune         func(*Options, *Cluster)
		first, later string // the nodes that get a signal, and those that get it a moment later
		ends         bool   // the stop ends the port, and does not leave that to the exit
		within       time.Duration
	}{
		"a single node":    {size: 1, first: "a", ends: true},
		"all nodes":        {size: 3, first: "abc", ends: true},
		"without a bucket": {size: 3, first: "abc", tune: noBucket, ends: true},
		"no drain timeout": {
			size: 3, first: "abc", tune: func(o *Options, _ *Cluster) { o.Timeout = 0 }, ends: true,
		},
		"its peers are first": {size: 3, first: "bc", later: "a", ends: true},
		"the quorum survives": {size: 3, first: "a", within: moment},
		"a peer restarts":     {size: 3, first: "b", within: moment},
		"it keeps running":    {size: 3, first: "bc", tune: noBucket, within: 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, began := newWorld(t, tt.size, tt.tune), time.Now()
				a := w.node("a")
				a.noreply.Store(true)
				var stops sync.WaitGroup
				stops.Go(func() { w.stop(tt.first) })
				stops.Go(func() { time.Sleep(moment); w.stop(tt.later) })
				for ; tt.ends && a.NoreplyOpen(); time.Sleep(time.Millisecond) {
					writable := 0
					for _, n := range w.nodes {
						if !n.down.Load() && !n.frozen.Load() {
							writable++
						}
					}
					if writable <= tt.size/2 {
						t.Errorf("the quorum has ended after %v, while the port is open", time.Since(began))
						break
					}
				}
				stops.Wait()
				if ends := a.portEnds.Load() != nil; ends != tt.ends {
					t.Errorf("the stop has ended the port: %t", ends)
				}
				if took := time.Since(began); took > cmp.Or(tt.within, portTakes+3*time.Second) {
					t.Errorf("the stop took %v", took)
				}
			})
		})
	}
}

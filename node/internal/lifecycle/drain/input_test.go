package drain

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestStopWaitsForClientInput(t *testing.T) {
	const second, endless = time.Second, time.Hour
	withLog := func(_ *Options, c *Cluster) {
		c.Backup.FinishLog = func(context.Context) (int, error) { return 0, nil }
	}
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

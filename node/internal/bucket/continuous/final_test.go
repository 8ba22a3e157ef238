package continuous

import (
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// restart replaces the logs by those of new processes on the same disks, and has b run its first round.
func (c *stoppedCluster) restart() {
	for _, n := range c.nodes {
		o := n.log.o
		o.Journal = NewJournal(2, 1<<20)
		o.Scan = func(ring.Partition, []byte, func(key, head []byte) error) error { return nil }
		n.log = New(o)
		n.log.Begin(false)
	}
	time.Sleep(time.Second)
	c.step()
}

func (c *stoppedCluster) step() {
	if err := c.nodes["b"].log.step(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
}

// A restarted cluster continues the log from the newest snapshot. The times before that snapshot's completion are
// restored from the previous one.
func TestLogHasNoGapBeforeTheSnapshotThatARestartExtends(t *testing.T) {
	for name, story := range map[string]func(c *stoppedCluster, snapshot, poll func()){
		"a hibernation": func(c *stoppedCluster, snapshot, poll func()) {
			c.close()
			snapshot()
			c.nodes["b"].log.PassSnapshot(c.t.Context())
		},
		"a stop": func(c *stoppedCluster, snapshot, poll func()) {
			snapshot()
			c.nodes["b"].log.PassSnapshot(c.t.Context())
		},
		"a crash of an idle cluster": func(c *stoppedCluster, snapshot, poll func()) {
			snapshot()
			poll()
			c.step()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, newest := newStoppedCluster(t), cut
				for _, n := range c.nodes {
					n.log.o.Newest, n.log.o.Enabled = func() time.Time { return newest }, n.Healthy
					n.log.o.Interval = time.Second
				}
				time.Sleep(time.Second)
				c.step()
				time.Sleep(time.Minute)
				var taken, completed time.Time
				poll := func() { newest = taken } // the nodes learn of the snapshot
				story(c, func() {
					time.Sleep(time.Second)
					taken = time.Now()
					time.Sleep(10 * time.Second)
					completed = time.Now()
				}, poll)
				time.Sleep(time.Hour)
				poll()
				c.restart()

				base, err := backup.Open(t.Context(), c.bucket, "base")
				for at := cut; err == nil && at.Before(completed); at = at.Add(time.Second) {
					var p *Point
					p, err = Open(t.Context(), c.bucket, Target{Base: base, Cluster: "c", Time: at}, nil)
					if err == nil {
						err = p.Gap
					}
				}
				if err != nil {
					t.Error(err)
				}
			})
		})
	}
}

//go:build linux

package main

import (
	"errors"
	"fmt"
	"maps"
	"syscall"

	"kai/node/internal/test/frozen"
	"kai/node/internal/test/rig"
)

// A story brings a cluster into the state that a fixture preserves.
type story struct {
	name  string
	suits func(source) bool
	play  func(*cluster)
}

var stories = []story{
	{"killed", func(source) bool { return true }, killed},
	{"sealed", func(s source) bool { return s.has(buckets) && !s.held }, sealed},
	{"hibernated", func(s source) bool { return s.version >= 2 }, hibernated},
	{"loading", func(s source) bool { return s.version >= 3 && !s.held }, loading},
}

// killed leaves three disks with a pending flush, and a bucket whose generation has not ended. The disks have records
// and touches in their tables and their commit logs. One has received its partitions by moves, as base files.
func killed(c *cluster) {
	var stopped, behind, killed *rig.Node
	if c.has(buckets) {
		nodes := c.prepare(3, false, frozen.Stopped, frozen.Behind, "drained", frozen.Killed)
		stopped, behind, killed = nodes[0], nodes[1], nodes[3]
		c.start(nodes[:3]...)
		c.populate(stopped)
		c.snapshot(stopped, "first")
		c.start(killed)
		c.await("the new node has partitions", func() error {
			own, err := killed.Own()
			if err == nil && own.Partitions == 0 {
				err = errors.New("it has none")
			}
			return err
		})
		c.kai(nodes[2], "drain")
		c.stop(nodes[2])
		c.discard(nodes[2])
		if c.version >= 4 && !c.has(quietPurges) {
			c.awaitLogged(stopped, "move_decisions_purged")
		}
	} else {
		nodes := c.prepare(3, false, frozen.Stopped, frozen.Behind, frozen.Killed)
		stopped, behind, killed = nodes[0], nodes[1], nodes[2]
		c.start(nodes...)
		c.populate(stopped)
	}
	for round, n := range []*rig.Node{stopped, behind, killed} {
		c.change(stopped, round)
		c.stop(n)
		c.start(n)
	}
	c.snapshot(stopped, "second")
	c.change(stopped, 3)
	c.kill(behind)
	c.change(stopped, 4)
	c.scheduleFlush(stopped)
	c.readTokens(stopped)
	c.awaitLog(stopped)
	c.kill(killed)
	c.stop(stopped)
	if c.version >= 4 {
		c.awaitLogged(killed, "store_touches_enabled")
	}
}

// sealed leaves only a bucket, whose generation an operator has ended.
func sealed(c *cluster) {
	n := c.prepare(1, false, frozen.Stopped)[0]
	c.start(n)
	c.populate(n)
	c.snapshot(n, "first")
	c.change(n, 0)
	c.readTokens(n)
	c.kai(n, "backup", "seal", "--confirm", frozen.Cluster)
	c.discard(n)
	c.ended()
}

func (c *cluster) ended() {
	c.contents.Ended, c.contents.InBucket = true, maps.Clone(c.contents.Records)
}

// hibernated leaves the disk and the bucket of a second generation that has hibernated with a pending flush. From
// cluster version 3 on, its snapshot inherits the packs of the first; from version 4 on, its disk is locked.
func hibernated(c *cluster) {
	n := c.prepare(1, true, frozen.Stopped)[0]
	c.start(n)
	c.populate(n)
	c.snapshot(n, "first")
	c.change(n, 0)
	c.hibernate(n)
	c.discard(n)
	c.start(n)
	c.change(n, 1)
	c.scheduleFlush(n)
	c.readTokens(n)
	c.hibernate(n)
	c.ended()
}

// loading leaves the disk of a node that was killed while it served a snapshot which it had not loaded yet. From
// cluster version 4 on, that snapshot has a compacted tail (snapshot format 5).
func loading(c *cluster) {
	n := c.prepare(1, true, frozen.Killed)[0]
	n.Env = append(n.Env, "KAI_BACKUP_CONTINUOUS=0") // a log would hold the ballast a second time
	c.start(n)
	c.populate(n)
	c.addBallast(n)
	c.readTokens(n) // gets during the load would take long
	c.hibernate(n)
	c.discard(n)
	n.Env = append(n.Env, "KAI_BACKUP_CONTINUOUS=100ms", "KAI_BACKUP_DOWNLOAD_RATE=64KiB")
	if c.version >= 4 {
		c.compactTail(n)
	}
	c.start(n)
	c.delete(n, "changed-0")
	c.fill(n, "late", 3)
	c.awaitLog(n)
	c.kill(n)
	c.mustBeLoading(n)
}

// compactTail wakes and hibernates a node until its tail is compacted, which takes more than 12 log objects. Each wake
// ends while it is loading, so that no snapshot replaces the tail.
func (c *cluster) compactTail(n *rig.Node) {
	for wake := 1; wake <= 9; wake++ {
		c.start(n)
		c.delete(n, fmt.Sprint("changed-", wake))
		for upload := range 3 {
			c.fill(n, fmt.Sprintf("wake%d-%d", wake, upload), 1)
			c.awaitLog(n)
		}
		compacted := logged(n, "log tail compacted")
		n.Signal(syscall.SIGTERM)
		c.awaitLogged(n, rig.ResumableLine)
		c.kill(n)
		c.mustBeLoading(n)
		if c.discard(n); compacted {
			return
		}
	}
	c.check(errors.New("no wake has compacted the tail"))
}

func (c *cluster) mustBeLoading(n *rig.Node) {
	if !logged(n, "serving while the snapshot loads") || logged(n, `"snapshot loaded"`) {
		c.check(errors.New("the node has finished its load too early; try again on an idle machine"))
	}
}

package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/member"
	"kai/node/internal/replication/replica"
	"kai/node/internal/test/simtest"
	"kai/node/internal/test/testwait"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// graveyard is a cluster with a bucket and a real node's clock margin, in which histories last for minutes.
type graveyard struct {
	*Cluster
	t *testing.T
}

// newGraveyard starts three nodes. change, if not nil, changes the configuration first.
func newGraveyard(t *testing.T, change func(*Config)) graveyard {
	config := Config{
		Seed: 1, Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, Timeout: time.Second, WideAfter: 2,
		PurgeAge: time.Second, Snapshots: true, Repairing: true, RepairPause: 3 * time.Second,
	}
	adjust(&config, func(_ *incarnation, o *archive.HorizonOptions) { o.Margin = 0 })
	if change != nil {
		change(&config)
	}
	return graveyard{NewCluster(config), t}
}

// beginSnapshot has node 0 upload the partition, and returns the function that completes the snapshot.
func (g graveyard) beginSnapshot() (complete func()) {
	g.t.Helper()
	first := g.nodes[0].current()
	s := &snapshot{cut: first.wall(), rows: make([][]item, 1)}
	// The archiver retries too: an idle link looks unhealthy while its first request is under way.
	testwait.Until(g.t, "the partition is uploaded", func() bool {
		var err error
		s.rows[0], err = first.upload(0)
		return err == nil
	})
	return func() {
		g.bucket.add(s)
	}
}

// stored counts the records with a key prefix on all disks.
func (g graveyard) stored(prefix string) (n int) {
	for _, nd := range g.nodes {
		nd.disk.mu.Lock()
		for key := range nd.disk.records {
			if strings.HasPrefix(key, prefix) {
				n++
			}
		}
		nd.disk.mu.Unlock()
	}
	return n
}

// resurrects reports whether the newest snapshot holds a key alive that no replica remembers.
func (g graveyard) resurrects() bool {
	s := g.bucket.newest()
	return s != nil && slices.ContainsFunc(s.rows[0], func(row item) bool {
		dead, _ := record.Dead(row.enc, uint32(g.nodes[0].wall().Unix()))
		return !dead && g.stored(string(row.key)) == 0
	})
}

func (g graveyard) setExpiring(key string) {
	g.t.Helper()
	expiry := uint32(g.nodes[0].wall().Unix()) + 2
	op := record.Op{Kind: record.Set, Key: []byte(key), Value: []byte("v"), Expiry: expiry}
	if r := g.ask(g.t, 0, op); r.Status != record.Stored {
		g.t.Fatalf("cannot set %s: %+v", key, r)
	}
}

func (g graveyard) isolate(i int, cut bool) {
	for k := range g.nodes {
		if k != i {
			g.net.setCut(i, k, cut)
			g.net.setCut(k, i, cut)
		}
	}
}

func (g graveyard) restart(i int) {
	g.crash(i)
	time.Sleep(100 * time.Millisecond)
	g.start(i)
}

// writeForMinutes has a client write every second, and takes a snapshot every minute. It reports whether a deletion was
// ever purged before a snapshot had it, and how many records of the first minute are left in the end.
func writeForMinutes(
	t *testing.T, change func(*Config), deletes bool, trouble func(g graveyard, second int),
) (resurrects bool, left int) {
	simtest.Run(t, 1, func(t *testing.T) {
		g := newGraveyard(t, change)
		defer g.end()
		key := func(n int) string { return fmt.Sprintf("%d:%02d", n/60, n%60) }
		var complete func()
		for n := range 5 * 60 {
			switch n % 60 {
			case 0:
				complete = g.beginSnapshot()
			case 20:
				complete()
			}
			trouble(g, n%60)
			if !deletes {
				g.setExpiring(key(n))
			} else if g.set(t, 0, key(n), "v"); n >= 8 {
				g.ask(t, 0, record.Op{Kind: record.Delete, Key: []byte(key(n - 8))})
			}
			time.Sleep(time.Second)
			resurrects = resurrects || g.resurrects()
		}
		left = g.stored("0:")
	})
	return resurrects, left
}

func calm(graveyard, int) {}

func TestPurgeWhileClientsWrite(t *testing.T) {
	for name, trouble := range map[string]func(g graveyard, second int){
		"calm": calm,
		"late arrivals": func(g graveyard, second int) { // hints and repair deliver what node 2 has missed
			g.isolate(2, second < 9)
		},
		"crashes": func(g graveyard, second int) { // during every snapshot
			if second == 5 {
				g.restart(2)
			}
		},
	} {
		for _, deletes := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/deletes=%v", name, deletes), func(t *testing.T) {
				resurrects, left := writeForMinutes(t, nil, deletes, trouble)
				if resurrects {
					t.Error("a deletion that the newest snapshot lacks was purged")
				}
				if left > 0 {
					t.Errorf("%d of the first minute's 180 records are left", left)
				}
			})
		}
	}
}

// A cluster that hibernates on its disks, and is never awake for as long as the purge age, purges what has expired.
func TestShortWakesPurge(t *testing.T) {
	simtest.Run(t, 1, func(t *testing.T) {
		g := newGraveyard(t, func(c *Config) { c.PurgeAge, c.RepairPause = 10*time.Minute, 30*time.Second })
		defer g.end()
		for i := range 20 {
			g.setExpiring(fmt.Sprint("session", i))
		}
		time.Sleep(20 * time.Second)
		g.beginSnapshot()()
		for i := range g.nodes {
			g.crash(i)
		}
		time.Sleep(time.Hour)
		for i := range g.nodes {
			g.start(i)
			must(g.nodes[i].current().Replica.Seal()) // until the cluster has resumed
		}
		g.beginSnapshot()() // the schedule begins one at once
		time.Sleep(2 * time.Second)
		for _, n := range g.nodes {
			n.current().Replica.Unseal()
		}
		time.Sleep(10 * time.Second)
		if n := g.stored("session"); n > 0 {
			t.Errorf("%d of 60 expired records are left", n)
		}
	})
}

// lateDeletion has a tombstone reach node 2 alone, a snapshot miss it, and repair spread it afterwards. Then all nodes
// crash. It reports whether the tombstone is purged before the next snapshot.
func lateDeletion(t *testing.T, change func(*Config)) (resurrects bool) {
	simtest.Run(t, 1, func(t *testing.T) {
		g := newGraveyard(t, change)
		defer g.end()
		key := []byte("dies")
		g.set(t, 0, "dies", "alive")
		time.Sleep(time.Second)

		g.isolate(2, true)
		last := g.nodes[2].current()
		stamp := record.NewStamp(record.Ticks(last.wall()), 0)
		tombstone := record.Record{
			Kind: record.Tombstone, Version: stamp, CAS: stamp, Ballot: record.Ballot{Epoch: 1, Stamp: stamp},
		}
		done := make(chan message.Status, 1)
		go last.Replica.Learn(&message.Call{
			Completion: completion(func(call *message.Call) { done <- call.Reply.Status }),
			Request: message.Request{
				Kind: message.Accept, Epoch: 1, Key: key, Hash: ring.Hash(key),
				Record: record.Append(nil, key, &tombstone),
			},
		})
		if s := <-done; s != message.OK {
			t.Fatal(s)
		}
		time.Sleep(time.Minute)
		complete := g.beginSnapshot()
		g.isolate(2, false)
		time.Sleep(20 * time.Second)
		for i := range g.nodes {
			g.restart(i)
		}
		complete()
		time.Sleep(5 * time.Minute)
		resurrects = g.resurrects()

		g.beginSnapshot()()
		time.Sleep(time.Minute)
		if n := g.stored("dies"); n > 0 {
			t.Errorf("%d tombstones are left after the next snapshot", n)
		}
	})
	return resurrects
}

// forgetfulJournal stores no arrivals of partitions.
type forgetfulJournal struct{ replica.Journal }

func (j forgetfulJournal) PutMeta(name string, value []byte, done interface{ Committed(error) }) {
	if strings.HasPrefix(name, "arrivals/") {
		done.Committed(nil)
		return
	}
	j.Journal.PutMeta(name, value, done)
}

func forgetArrivals(_ *incarnation, o *replica.Options) { o.Journal = forgetfulJournal{o.Journal} }

func TestLateDeletionOutlivesRestarts(t *testing.T) {
	if lateDeletion(t, nil) {
		t.Error("the newest snapshot brings back what was deleted")
	}
}

// A release that records no arrivals has run in between, so the store names no previous run.
func TestLateDeletionOutlivesADowngrade(t *testing.T) {
	if lateDeletion(t, func(c *Config) {
		adjust(c, forgetArrivals)
		adjust(c, func(_ *incarnation, o *member.Options) { o.Store.(*volume).previous = 0 })
	}) {
		t.Error("the newest snapshot brings back what was deleted")
	}
}

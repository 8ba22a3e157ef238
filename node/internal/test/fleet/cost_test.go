package fleet

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/lost"
	"kai/node/internal/test/fleet/simbucket"
)

// meter counts the nodes' requests to the bucket.
type meter struct {
	mu       sync.Mutex
	byKind   map[simbucket.Request]int // Key is the first part of the name
	bySecond map[int64]int
}

func (f *fleet) startMeter() *meter {
	m := &meter{byKind: map[simbucket.Request]int{}, bySecond: map[int64]int{}}
	f.outages.chosen.Store(new(func(r simbucket.Request) simbucket.Fault {
		m.mu.Lock()
		defer m.mu.Unlock()
		dir, _, _ := strings.Cut(r.Key, "/")
		m.byKind[simbucket.Request{Op: r.Op, Key: dir}]++
		m.bySecond[time.Now().Unix()]++
		return simbucket.None
	}))
	return m
}

func (f *fleet) stopMeter() { f.outages.chosen.Store(nil) }

func (m *meter) count(ops ...simbucket.Op) (n int) {
	for kind, count := range m.byKind {
		if slices.Contains(ops, kind.Op) {
			n += count
		}
	}
	return n
}

func (m *meter) String() string {
	var kinds []string
	for kind, count := range m.byKind {
		kinds = append(kinds, fmt.Sprint(kind.Op, " ", kind.Key, " ", count))
	}
	slices.Sort(kinds)
	return strings.Join(kinds, ", ")
}

// padLog uploads the objects that are older than a minute again and again, until the log has a number of objects.
// Simulating an hour of 30 nodes would take half an hour, and readers do not mind duplicate rounds.
func (e *episode) padLog(objects int) error {
	b, cluster := e.refereeBucket.bucket, e.all()[0].running().Data().Founding.ClusterID
	listed, err := backup.ListLog(e.ctx, b, cluster, time.Time{})
	if err != nil {
		return err
	}
	missing := objects - len(listed)
	old := slices.DeleteFunc(listed, func(o backup.LogObject) bool { return time.Since(o.Time) < time.Minute })
	for i := range missing {
		o := old[i%len(old)]
		h, err := backup.ReadLogHeader(e.ctx, b, o)
		if err != nil {
			return err
		}
		var again backup.LogBuilder
		all := func(backup.LogFrame) bool { return true }
		_, err = backup.ReadLog(e.ctx, b, o, h, all, func(read time.Time, key, value []byte) error {
			again.Add(int(ring.PartitionOf(ring.Hash(key), e.Partitions)), read, key, value)
			return nil
		})
		if err != nil {
			return err
		}
		if _, err = again.Put(e.ctx, b, cluster, fmt.Sprint(o.Node, "-", i), o.Time, *h); err != nil {
			return err
		}
	}
	return nil
}

// The log has the objects of an hour. From SIGTERM until the cluster is resumable, each is read once, and all other
// requests are a fixed number for each node. LARGE=1 adds 30 nodes.
func TestRequestsToCloseTheLog(t *testing.T) {
	const notice, objectsPerNode, otherPerNode, s3ReadsPerSecond = 10 * time.Second, 720, 25, 5_500
	const near, far = 30 * time.Millisecond, 100 * time.Millisecond
	for _, c := range []struct {
		size    int
		latency time.Duration
	}{{3, near}, {6, far}, {30, near}, {30, far}} {
		t.Run(fmt.Sprint(c.size, " nodes ", c.latency), func(t *testing.T) {
			if c.size == 30 && os.Getenv("LARGE") == "" {
				t.Skip("set LARGE=1")
			}
			change := func(p *Plan) { p.Size, p.Partitions, p.BucketLatency = c.size, 128, c.latency }
			tell(t, change, func(e *episode) error {
				e.sleep(90 * time.Second)
				if err := e.padLog(objectsPerNode * c.size); err != nil {
					return err
				}
				began, m := e.now(), e.startMeter()
				name, err := e.stopWithin(notice)
				e.stopMeter()
				requests := m.count(simbucket.List, simbucket.Read, simbucket.Stat, simbucket.Write)
				busiest := slices.Max(slices.Collect(maps.Values(m.bySecond)))
				t.Logf("%s and %d requests, up to %d a second: %s", e.now()-began, requests, busiest, m)
				switch {
				case err != nil:
					return err
				case !backup.IsTail(name):
					return fmt.Errorf("the cluster has hibernated with %s", name)
				case requests > (objectsPerNode+otherPerNode)*c.size || busiest > s3ReadsPerSecond:
					return errors.New("closing the log has taken too many requests")
				}
				e.size = 3
				return e.replaceAll()
			})
		})
	}
}

func (e *episode) beginOf(name string) backup.Begin {
	f := e.all()[0].running().Data().Founding
	return backup.Begin{Cluster: f.ClusterID, Snapshot: name, Partitions: f.Partitions, Leaves: archive.Leaves}
}

// requestAsReleased begins a snapshot as the commands of 0.3.0 do, which write only BEGIN.
func (e *episode) requestAsReleased(name string) error {
	return backup.Announce(e.ctx, e.refereeBucket.bucket, new(e.beginOf(name)), time.Hour)
}

// idle has no clients. It has enough partitions for every node to upload some.
func idle(p *Plan) {
	p.Quiet, p.Partitions, p.AutoRecover, p.Pace, p.Tune = true, 16, 5*time.Minute, time.Minute, unhurried
}

// Each hour has a scheduled snapshot and a prune, in a bucket that keeps the default of 24 snapshots. One hour is not
// representative of a month: about once in nine, a node sees 30 s after the others that the snapshot is due, and they
// poll until it is complete. LARGE=1 measures the second day, when each prune also deletes.
func TestCostOfThreeIdleNodes(t *testing.T) {
	const hoursPerMonth, perWrite, perRead, limit = 730, 5e-6, 0.4e-6, 1.50 // S3's list prices in dollars
	start, period := 30*time.Minute, 3*time.Hour
	if os.Getenv("LARGE") != "" {
		start, period = start+24*time.Hour, 24*time.Hour
	}
	tell(t, idle, func(e *episode) error {
		e.setAll(e.all()[0])
		for i := range 24 {
			if err := e.requestAsReleased(fmt.Sprint("manual-", i)); err != nil {
				return err
			}
		}
		e.sleep(start - e.now())
		m := e.startMeter()
		e.sleep(period)
		e.stopMeter()
		hourly := func(ops ...simbucket.Op) float64 { return float64(m.count(ops...)) / period.Hours() }
		writes, lists, reads := hourly(simbucket.Write), hourly(simbucket.List), hourly(simbucket.Read, simbucket.Stat)
		cost := hoursPerMonth * ((writes+lists)*perWrite + reads*perRead)
		t.Logf("$%.2f a month for %.0f writes, %.0f listings and %.0f reads an hour; in %s: %s",
			cost, writes, lists, reads, period, m)
		if cost > limit {
			return fmt.Errorf("the requests cost $%.2f a month", cost)
		}
		return nil
	})
}

// requestsToIdleNodes requests snapshots at several points of the nodes' rest. Each node must show within a limit that
// it is running, although no pack can be uploaded.
func requestsToIdleNodes(limit time.Duration, request func(e *episode, name string) error) func(*episode) error {
	return func(e *episode) error {
		for i := range 5 {
			e.setAll(e.all()[0])
			e.sleep(2*time.Minute + time.Duration(i)*17*time.Second)
			name, heal := fmt.Sprint("manual-", i), during(&e.outages.slowPacks)
			if err := request(e, name); err != nil {
				return err
			}
			e.sleep(limit)
			for _, m := range e.all() {
				if len(e.bucket.Keys(fmt.Sprint("snapshots/", name, "/parts/", m.running().id))) == 0 {
					return fmt.Errorf("%s %w", m, errUnnoticed)
				}
			}
			heal()
		}
		return nil
	}
}

var errUnnoticed = errors.New("has not answered the request for a snapshot")

func (e *episode) requestWithNotice(name string) error {
	return catalog.Announce(e.ctx, e.refereeBucket.bucket, e.beginOf(name), time.Hour)
}

func TestIdleNodesNoticeRequests(t *testing.T) {
	t.Run("current", func(t *testing.T) {
		tell(t, idle, requestsToIdleNodes(35*time.Second, (*episode).requestWithNotice))
	})
	t.Run("released", func(t *testing.T) {
		tell(t, idle, requestsToIdleNodes(lost.ProbeWait-10*time.Second, (*episode).requestAsReleased))
	})
}

func TestIdleNodesNoticeRequestsMutants(t *testing.T) {
	story := requestsToIdleNodes(lost.ProbeWait, (*episode).requestAsReleased)
	for _, name := range []string{"archive.ListsAtRest", "archive.AnswersAtOnce"} {
		t.Run(name, func(t *testing.T) { catch(t, errUnnoticed.Error(), idle, story, name) })
	}
}

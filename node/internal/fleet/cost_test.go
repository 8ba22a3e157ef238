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
	"kai/node/internal/fleet/simbucket"
	"kai/node/ring"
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

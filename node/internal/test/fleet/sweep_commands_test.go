package fleet

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/fleet/simbucket"
	"kai/node/internal/test/simtest"
	"kai/node/record"
)

// These scenarios of the sweep run commands on copies of buckets that nodes have filled.

// remains is a bucket whose nodes are gone.
type remains struct {
	bucket *simbucket.Bucket
	at     time.Time
	values map[string]string // of its latest point
}

// clusterRemains has the remains of one cluster at several times.
type clusterRemains struct {
	// hibernated has a tail. lost is the next generation, with two snapshots and a log. unlogged is that without logs.
	hibernated, lost, unlogged remains
}

var (
	fillOnce sync.Once
	filled   clusterRemains
	fillErr  error
)

func fillBuckets(t *testing.T) clusterRemains {
	t.Helper()
	fillOnce.Do(func() {
		fillErr = playQuietly(t, nil, func(l *ledger) error {
			keep := func(r *remains) func() error {
				return func() error {
					*r = remains{l.bucket.Clone(), time.Now(), l.state()}
					return nil
				}
			}
			return inOrder(l.snapshot, l.logged, l.snapshot, l.hibernateFromLog, keep(&filled.hibernated), l.replaceAll,
				l.snapshot, l.logged, l.snapshot, keep(&filled.unlogged), l.logged, l.logged, keep(&filled.lost))
		})
		if fillErr == nil {
			b := filled.unlogged.bucket
			for _, key := range b.Keys("log/") {
				fillErr = cmp.Or(fillErr, healthy(b).Delete(t.Context(), key))
			}
		}
	})
	if fillErr != nil {
		t.Fatal(fillErr)
	}
	return filled
}

func carryAtOnce(ctx context.Context, _ string) error { return ctx.Err() }

func healthy(b *simbucket.Bucket) *backup.Bucket { return &backup.Bucket{Bucket: b.Open(carryAtOnce)} }

// A command checks its own result, and returns errWrongData if that is wrong. Its controller's bucket may fail.
type command func(ctx context.Context, c backupctl.Controller, r remains) error

// commandScenario runs a command on a copy of r, a minute after its nodes have gone.
func commandScenario(name string, r remains, run command) scenario {
	return scenario{name: name, stride: 5, run: func(t *testing.T, in *injector) (err error) {
		simtest.Run(t, 1, func(t *testing.T) {
			time.Sleep(time.Until(r.at) + time.Minute)
			own := remains{r.bucket.Clone(), r.at, r.values}
			var disarmed atomic.Bool
			choose := func(request simbucket.Request) simbucket.Fault {
				if disarmed.Load() {
					return simbucket.None
				}
				return in.choose(request)
			}
			c := backupctl.Controller{
				Bucket:  &backup.Bucket{Bucket: own.bucket.OpenFaulty(carryAtOnce, choose)},
				Timeout: time.Minute,
			}
			err = in.twice(func() error { return run(t.Context(), c, own) }, func() {
				disarmed.Store(true)
				time.Sleep(outageTime)
			})
		})
		return err
	}}
}

func commandScenarios(t *testing.T) []scenario {
	r, latest := fillBuckets(t), backupctl.RestoreOptions{Time: new(time.Time)}
	damaged := remains{r.lost.bucket.Clone(), r.lost.at, nil}
	damaged.bucket.Damage(slices.Max(damaged.bucket.Keys("log/")), 0.99)
	for _, pack := range damaged.bucket.Keys("packs/") {
		damaged.bucket.Damage(pack, 0.99)
	}
	return []scenario{
		commandScenario("restore", r.lost, restores(latest)),
		commandScenario("restore of a tail", r.hibernated, restores(backupctl.RestoreOptions{})),
		commandScenario("restore without a log", r.unlogged, restores(latest)),
		commandScenario("seal --lost", r.lost, sealsLost),
		commandScenario("seal --lost of a tail", r.hibernated, sealsLost),
		commandScenario("verify", r.lost, verifies(false)),
		commandScenario("verify --read-data", r.lost, verifies(true)),
		commandScenario("verify --read-data of a tail", r.hibernated, verifies(true)),
		commandScenario("verify --read-data of damage", damaged, verifies(true)),
		commandScenario("prune", r.lost, prunes()),
		commandScenario("prune below a tail", r.hibernated, prunes()),
	}
}

// emptyNode is the admin port of a new cluster. It keeps the values that a restore sends.
type emptyNode struct {
	mu     sync.Mutex
	values map[string]string
}

func (n *emptyNode) RoundTrip(r *http.Request) (*http.Response, error) {
	var reply any = console.Status{Cluster: console.Cluster{ID: "new"}}
	if r.Method == http.MethodPost {
		body, err := io.ReadAll(r.Body)
		if err == nil {
			err = n.store(body)
		}
		if err != nil {
			return nil, err
		}
		reply = console.Restoration{}
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	err := json.NewEncoder(w).Encode(reply)
	return w.Result(), err
}

func (n *emptyNode) store(body []byte) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(body) > 0 {
		keyEnd := 6 + int(binary.LittleEndian.Uint16(body))
		end := keyEnd + int(binary.LittleEndian.Uint32(body[2:]))
		var r record.Record
		if err := record.Decode(body[6:keyEnd], body[keyEnd:end], &r); err != nil {
			return err
		}
		if r.Kind == record.Value {
			n.values[string(body[6:keyEnd])] = strings.TrimRight(string(r.Value), ".")
		}
		body = body[end:]
	}
	return nil
}

func restores(o backupctl.RestoreOptions) command {
	o.Mode = console.RestoreMerge
	return func(ctx context.Context, c backupctl.Controller, r remains) error {
		node := &emptyNode{values: map[string]string{}}
		c.Admin, c.Client = "new:1", backupctl.ClientsLike(console.Client{HTTP: &http.Client{Transport: node}})
		plan, err := c.PlanRestore(ctx, o)
		if err != nil {
			return err
		}
		defer plan.Close()
		if _, err := c.Restore(ctx, plan); err != nil {
			return err
		}
		if !maps.Equal(node.values, r.values) {
			return fmt.Errorf("%w: restored %v, want %v", errWrongData, node.values, r.values)
		}
		return nil
	}
}

// checkRestore restores from the bucket without faults.
func (r remains) checkRestore(ctx context.Context, o backupctl.RestoreOptions) error {
	if err := restores(o)(ctx, backupctl.Controller{Bucket: healthy(r.bucket), Timeout: time.Minute}, r); err != nil {
		return fmt.Errorf("%w in the bucket: %w", errWrongData, err)
	}
	return nil
}

func sealsLost(ctx context.Context, c backupctl.Controller, r remains) error {
	_, err := c.SealLost(ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName, Wait: time.Second})
	_, seal, failed := backup.Generations(ctx, healthy(r.bucket), clusterName)
	switch {
	case failed != nil:
		return failed
	case seal != nil: // also after an error
		return cmp.Or(r.checkRestore(ctx, backupctl.RestoreOptions{Snapshot: seal.Snapshot}), unlessEnded(err))
	case err == nil:
		return fmt.Errorf("%w: there is no seal", errWrongData)
	}
	return err
}

// verifies expects the findings of its first run, which has no fault.
func verifies(readData bool) command {
	type findings struct {
		Snapshot     string
		Faults       []string
		Unrestorable []int
		Log          backupctl.PointInfo
	}
	var want *findings
	return func(ctx context.Context, c backupctl.Controller, r remains) error {
		v, err := c.Verify(ctx, "", readData)
		if err != nil {
			return err
		}
		got := findings{Snapshot: v.Snapshot, Unrestorable: v.Unrestorable}
		got.Log = *cmp.Or(v.Log, new(backupctl.PointInfo))
		for _, f := range v.Faults {
			got.Faults = append(got.Faults, f.String())
		}
		slices.Sort(got.Faults)
		if want == nil {
			want = &got
		}
		intact := len(got.Faults)+len(got.Log.Faults) == 0 && got.Log.Gap == ""
		if !reflect.DeepEqual(got, *want) || intact != (r.values != nil) || got.Log.Objects == 0 {
			return fmt.Errorf("%w: found %+v, want %+v", errWrongData, got, *want)
		}
		return nil
	}
}

// prunes expects the objects that its first run, which has no fault, leaves. A restore has pinned snapshot s1.
func prunes() command {
	var want []string
	objects := func(r remains) []string {
		return slices.DeleteFunc(r.bucket.Keys(""), func(key string) bool {
			return strings.HasPrefix(key, "pins/") || strings.HasPrefix(key, "gc/")
		})
	}
	return func(ctx context.Context, c backupctl.Controller, r remains) error {
		pinned, err := backup.Open(ctx, healthy(r.bucket), "s1")
		if err != nil {
			return err
		}
		release, err := backup.Pin(ctx, healthy(r.bucket), pinned, "restore")
		if err != nil {
			return err
		}
		defer release()
		before := len(objects(r))
		for i := 0; i < 2 && err == nil; i++ { // the first one condemns packs
			time.Sleep(2 * time.Second)
			o := backup.PruneOptions{Keep: 1, Grace: time.Second, Dependent: backup.LogPruner{}}
			_, err = backup.Prune(ctx, c.Bucket, o)
		}
		got := objects(r)
		if want == nil && len(got) < before {
			want = got
		}
		deleted := slices.DeleteFunc(slices.Clone(want), func(key string) bool { return slices.Contains(got, key) })
		if len(deleted) > 0 || err == nil && len(got) != len(want) {
			return fmt.Errorf("%w: %d objects are left instead of %d, and %q are gone",
				errWrongData, len(got), len(want), deleted)
		}
		return cmp.Or(r.checkRestore(ctx, backupctl.RestoreOptions{Time: new(time.Time)}), err)
	}
}

package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/source"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/fleet/history"
	"kai/node/internal/test/fleet/simbucket"
	"kai/node/record"
)

// replicationLag is the age up to which objects may be missing from the second region's copy of the bucket.
const replicationLag = 15 * time.Minute

// region is a cluster whose only client writes one key at a time, so that the story knows each key's states.
type region struct {
	*episode
	writes []history.Op // all were acknowledged
	recent map[string]time.Time
}

func (r *region) work(d time.Duration) error {
	c := r.newClient(r.random.fork())
	defer c.disconnect()
	c.connect(r.all()[0])
	for end := r.now() + d; r.now() < end && r.sleep(700*time.Millisecond); {
		op := history.Op{Kind: history.Deleted, Key: keyName(r.random.IntN(allKeys)), Call: r.now()}
		if r.random.chance(75) {
			op.Kind, op.Value = history.Set, fmt.Sprint("v", r.serial.Add(1))
		}
		if !c.write(op) && c.conn == nil {
			return fmt.Errorf("a write of %s has failed", op.Key)
		}
		op.Return = r.now()
		r.writes = append(r.writes, op)
	}
	return nil
}

// live plays a history whose last minutes have three generations, a tail, and final and scheduled snapshots.
func (r *region) live() error {
	steps := []func() error{
		func() error { return r.work(9 * time.Minute) },
		func() error { return r.cycle(3*time.Second, true) },
		func() error { return r.work(2 * time.Minute) },
		func() error {
			r.together(r.all(), 0, func(m *machine) { m.shutDown(r.ample()) })()
			return r.replaceAll()
		},
		func() error { return r.work(7 * time.Minute) },
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	for _, m := range r.all() {
		m.destroy()
	}
	r.recent = r.bucket.WrittenSince(time.Now().Add(-replicationLag))
	return nil
}

// recoverFrom removes the recent objects that have not arrived, seals the bucket, and checks the result.
func (r *region) recoverFrom(bucket *simbucket.Bucket, lacks func(key string) bool) (*backupctl.PointInfo, error) {
	b := &backup.Bucket{Bucket: bucket.Open(func(context.Context, string) error { return nil })}
	whole := time.Now() // the copy has every object that was written before
	for _, key := range bucket.Keys("") {
		if written, recent := r.recent[key]; recent && lacks(key) {
			if err := b.Delete(r.ctx, key); err != nil {
				return nil, err
			}
			whole = slices.MinFunc([]time.Time{whole, written}, time.Time.Compare)
		}
	}
	result, err := backupctl.Controller{Bucket: b}.SealLost(r.ctx,
		backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName, LaggingCopy: true})
	if err != nil {
		return nil, err
	}
	values, err := r.nextStart(b)
	if err != nil {
		return nil, err
	}
	p := result.Point
	if p.Time.Sub(p.Complete) > 3*r.BackupContinuous {
		return nil, fmt.Errorf("the point mixes the writes from %s to %s", p.Complete, p.Time)
	}
	// The point must also be the newest: it has the writes up to the first object that is missing.
	from := max(p.Complete.Sub(r.began), whole.Sub(r.began)-4*r.BackupContinuous)
	for _, key := range keyNames(0, allKeys) {
		possible := []string{""}
		for _, w := range r.writes {
			switch {
			case w.Key != key:
			case w.Return < from:
				possible = []string{w.Value}
			case w.Call <= p.Time.Sub(r.began):
				possible = append(possible, w.Value)
			}
		}
		if !slices.Contains(possible, values[key]) {
			return nil, fmt.Errorf("the point %+v has the wrong state of %s: %q instead of one of %q",
				p, key, values[key], possible)
		}
	}
	return p, nil
}

// nextStart returns the values that empty nodes would load.
func (r *region) nextStart(b *backup.Bucket) (map[string]string, error) {
	ground, err := generation.Registry{Bucket: openBucket{bucket: b}.Get, Name: clusterName}.Ground(r.ctx)
	if err != nil || ground.Ended == "" {
		return nil, errors.Join(err, errors.New("the copy is not sealed"))
	}
	reader, _, err := source.Open(r.ctx, b, ground.Snapshot)
	if err != nil {
		return nil, err
	}
	values, all := map[string]string{}, func(int) bool { return true }
	_, err = reader.Read(r.ctx, all, false, func(_ context.Context, _ int, items []backup.Item) error {
		for _, it := range items {
			var state record.Record
			record.View(it.Value, &state)
			values[string(it.Key)] = strings.TrimRight(string(state.Value), ".")
		}
		return nil
	})
	return values, err
}

// afterNewestCut selects the objects of the log from the cut of the newest snapshot on.
func (r *region) afterNewestCut() (func(string) bool, *backup.Manifest, error) {
	founding, _ := r.newest()
	_, m, err := backup.Begun(r.ctx, r.refereeBucket.bucket, founding.ClusterID, map[string]bool{})
	return func(key string) bool { return strings.HasPrefix(key, "log/") && r.recent[key].After(m.Cut) }, m, err
}

func secondRegion(e *episode) error {
	r := &region{episode: e}
	if err := r.live(); err != nil {
		return err
	}
	late, newest, err := r.afterNewestCut()
	if err != nil {
		return err
	}
	if p, err := r.recoverFrom(e.bucket.Clone(), late); err != nil {
		return err
	} else if p.Time.After(newest.Cut) {
		return errors.New("the point has some of the writes during a snapshot, without the log of the others")
	}
	for _, part := range []string{"no object", "", "packs/", "MANIFEST", "/tails/", "FOUNDED", "SEALED", "ENTERED"} {
		lacks := func(key string) bool { return strings.Contains(key, part) }
		if _, err := r.recoverFrom(e.bucket.Clone(), lacks); err != nil {
			return fmt.Errorf("without the objects that match %q: %w", part, err)
		}
	}
	for trial := range 40 {
		since, share := time.Now().Add(-e.random.between(0, replicationLag)), pick(e.random, 1, 5, 30, 70)
		lacks := func(key string) bool { return r.recent[key].After(since) && e.random.chance(share) }
		if _, err := r.recoverFrom(e.bucket.Clone(), lacks); err != nil {
			return fmt.Errorf("trial %d: %w", trial, err)
		}
	}
	p, err := r.recoverFrom(&e.bucket, func(string) bool { return e.random.chance(2) })
	if err != nil {
		return err
	}
	e.history.AddRecovery(history.Recovery{Point: p.Complete.Sub(e.began), At: e.now()})
	e.sleep(time.Millisecond)
	return e.replaceAll()
}

func replicatedBucket(p *Plan) {
	p.Quiet, p.BackupInterval, p.LoadTime = true, 5*time.Minute, time.Second
}

func TestSecondRegion(t *testing.T) { tell(t, replicatedBucket, secondRegion) }

func TestSecondRegionMutants(t *testing.T) {
	for name, symptom := range map[string]string{
		"lost.StopAtGap": "has the wrong state", "lost.CoveredSnapshot": "some of the writes during a snapshot",
	} {
		t.Run(name, func(t *testing.T) { catch(t, symptom, replicatedBucket, secondRegion, name) })
	}
}

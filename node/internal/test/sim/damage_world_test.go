package sim

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/continuous"
	gen "kai/node/internal/bucket/generation"
	"kai/node/internal/bucket/load"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/member"
	"kai/node/record"
)

const damageKeys = 120

// damageWorld is a bucket, the generations that follow each other in it, and what their clients have written.
type damageWorld struct {
	seed   uint64
	random rng
	bucket *backup.Bucket
	values map[string]string // "" for a key that was deleted or flushed
	made   []*generation

	unlogged  atomic.Bool   // the log stalls, and what a hibernation then uploads to it is lost afterwards
	spares    int           // nodes that may join a generation
	staleHint bool          // movers take every partition for unavailable
	noRepair  bool          // replicas do not compare their records
	handsOver bool          // a stopping node takes no live peer for dead, which would make it skip its handover
	packDelay time.Duration // of each read of a pack by a hibernating node
	hangs     bool          // the last node gets no answer to its uploads
	// beforeLoad, if not nil, runs before a node of a later generation starts.
	beforeLoad func(node int)
}

// generation is a cluster with real archivers, logs, quarantines and hibernations.
type generation struct {
	*Cluster
	w     *damageWorld
	taken int
}

func newDamageWorld(seed uint64) *damageWorld {
	return &damageWorld{
		seed: seed, random: rng{seed: mix(seed, 4747)}, bucket: &backup.Bucket{Bucket: memblob.OpenBucket(nil)},
		values: map[string]string{},
	}
}

func (w *damageWorld) close() {
	for _, g := range w.made {
		g.end()
	}
}

// start returns a generation of three nodes that has loaded a snapshot, unless its name is empty.
func (w *damageWorld) start(snapshot string, partitions int) *generation {
	g := &generation{w: w}
	number := len(w.made) + 1
	cfg := stoppingConfig(w.seed+uint64(number), 3+w.spares)
	cfg.Founders = 3
	cfg.Partitions, cfg.FlushTick, cfg.Tick = partitions, 500*time.Millisecond, 200*time.Millisecond
	cfg.Repairing, cfg.PurgeAge, cfg.RepairPause = !w.noRepair, 2*time.Second, 400*time.Millisecond
	cfg.origin = origin{
		clusterID: fmt.Sprint("cluster", number), generation: uint32(number), begunFrom: snapshot, awaitsLoad: true,
	}
	w.configure(&cfg)
	g.Cluster = NewCluster(cfg)
	w.made = append(w.made, g)
	return g
}

// configure gives a generation the bucket, continuous backup and hibernation.
func (w *damageWorld) configure(cfg *Config) {
	hibernating(cfg, time.Minute, time.Hour)
	purgeWithoutSnapshots(cfg)
	adjust(cfg, func(inc *incarnation, o *member.Options) {
		o.Bucket = bucketHandle(opener(w.bucket))
		o.Config.BackupContinuous = 150*time.Millisecond + time.Duration(inc.index)
		o.Config.AutoRecover = time.Second
		if w.beforeLoad != nil {
			w.beforeLoad(inc.index)
		}
	})
	adjust(cfg, func(inc *incarnation, o *archive.Options) { o.Bucket = w.slowBucket(inc) })
	adjust(cfg, func(inc *incarnation, o *drain.Cluster) {
		h := o.Hibernations.(gen.Own)
		h.Bucket = w.slowBucket(inc)
		o.Hibernations = h
	})
	adjust(cfg, func(inc *incarnation, o *drain.Options) {
		if w.handsOver {
			o.Gossip = unsuspecting{o.Gossip, inc}
		}
	})
	adjust(cfg, func(_ *incarnation, o *load.QuarantineOptions) {
		o.Poll, o.Grace = 500*time.Millisecond, 500*time.Millisecond // each try reads the whole log
	})
	adjust(cfg, func(_ *incarnation, o *topology.Options) {
		unavailable, stale := o.Unavailable, w.staleHint && o.Founding.Snapshot != ""
		o.Unavailable = func(p ring.Partition) bool { return stale || unavailable(p) }
	})
	adjust(cfg, func(inc *incarnation, o *continuous.Options) {
		o.Timeout, o.Skew, o.Margin = inc.c.Timeout/4, snapshotMargin, 2*inc.c.Timeout
		enabled := o.Enabled
		o.Bucket, o.Enabled = opener(w.bucket), func() bool { return enabled() && !w.unlogged.Load() }
		if began := inc.wall(); o.Origin == "" { // the first generation logs before its first snapshot
			o.Newest = func() time.Time { return began }
		}
	})
}

// viewWithoutSuspicion is view in which every node that runs is alive.
func (i *incarnation) viewWithoutSuspicion() *ring.View {
	v, running := i.view(), i.c.alive()
	for k, n := range v.Nodes {
		v.Nodes[k].Alive = n.Alive || slices.Contains(running, n.ID)
	}
	return v
}

// slowBucket is the bucket as a node sees it that takes a snapshot or hibernates.
func (w *damageWorld) slowBucket(inc *incarnation) archive.Opener {
	return opener(tapped(w.bucket.Bucket, func(call bucketCall) error {
		if !call.write && strings.HasSuffix(call.key, ".kp") {
			time.Sleep(w.packDelay)
		}
		if call.write && w.hangs && inc.index == 2 {
			<-inc.ctx.Done()
		}
		return inc.ctx.Err()
	}))
}

// do repeats an operation through the live nodes until it has a definite result, but at most tries times.
func (g *generation) do(op record.Op, tries int) (value string, ok bool) {
	for try := range tries {
		live := g.alive()
		s := g.nodes[g.index[live[try%len(live)]]].current().session()
		var result [1]record.Result
		s.Execute([]record.Op{op}, result[:])
		value, status := string(result[0].Value), result[0].Status
		s.Close()
		switch status {
		case record.Found, record.NotFound, record.Stored, record.Deleted:
			return value, true
		}
	}
	return "", false
}

// change sets or deletes random keys, except those in the given partitions.
func (g *generation) change(count int, except ...int) {
	w := g.w
	for range count {
		key := fmt.Sprint("key", w.random.intn(damageKeys))
		if slices.Contains(except, g.partitionOf(key)) {
			continue
		}
		op := record.Op{Kind: record.Delete, Key: []byte(key)}
		if w.random.chance(70) {
			op.Kind, op.Value = record.Set, fmt.Append(nil, "value", w.random.intn(1<<30))
		}
		if _, ok := g.do(op, 100); !ok {
			panic("cannot write " + key)
		}
		w.values[key] = string(op.Value)
	}
}

func (g *generation) partitionOf(key string) int {
	return int(ring.PartitionOf(ring.Hash([]byte(key)), g.Partitions))
}

func (g *generation) flush() {
	for try := 0; g.nodes[0].current().Keys.FlushAll(context.Background(), 0) != nil; try++ {
		if try > 100 {
			panic("cannot flush")
		}
	}
	for key := range g.w.values {
		g.w.values[key] = ""
	}
}

// snapshot takes a snapshot and returns its manifest.
func (g *generation) snapshot() *backup.Manifest {
	g.taken++
	time.Sleep(time.Second) // for the log, and for a later cut
	name := fmt.Sprint(g.founding.ClusterID, "-", g.taken)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	must(g.nodes[0].current().Archiver.FinalIncrement(ctx, name, atOnce))
	return g.w.manifest(name)
}

func (w *damageWorld) manifest(name string) *backup.Manifest {
	m, err := backup.Open(context.Background(), w.bucket, name)
	must(err)
	return m
}

// hibernate stops all nodes and returns the snapshot that they have recorded. If the log has stalled, it then deletes
// the objects of the closing round, so that only the snapshot has the last writes.
func (g *generation) hibernate() (*backup.Manifest, error) {
	logged := g.logObjects()
	m, err := g.stopAll()
	for _, name := range g.logObjects() {
		if g.w.unlogged.Load() && !slices.Contains(logged, name) {
			must(g.w.bucket.Delete(context.Background(), name))
		}
	}
	return m, err
}

func (g *generation) logObjects() (names []string) {
	objects, err := backup.ListLog(context.Background(), g.w.bucket, g.founding.ClusterID, time.Time{})
	must(err)
	for _, o := range objects {
		names = append(names, o.Name)
	}
	return names
}

// stopAll is hibernate without the loss.
func (g *generation) stopAll() (*backup.Manifest, error) {
	var stops sync.WaitGroup
	failures := make([]error, len(g.nodes))
	for _, id := range g.alive() {
		stops.Go(func() {
			i := g.index[id]
			inc := g.nodes[i].current()
			failures[i] = inc.Drain.Stop(inc.ctx, nil).Err
			g.crash(i)
		})
	}
	stops.Wait()
	h, err := gen.Read(context.Background(), g.w.bucket, g.founding.Name, g.founding.Generation)
	if err != nil || h.Snapshot == "" {
		return nil, errors.Join(err, errors.New("the cluster did not hibernate"))
	}
	return g.w.manifest(h.Snapshot), errors.Join(failures...)
}

// replaceAll replaces the first three nodes by the spares, one at a time, as a rollout does.
func (g *generation) replaceAll() error {
	for i := range 3 {
		if err := g.replace(i); err != nil {
			return err
		}
	}
	return nil
}

// replace replaces one of the first three nodes by its spare.
func (g *generation) replace(i int) error {
	g.join(3 + i)
	old := g.nodes[i].current()
	unknown := func(id ring.NodeID) bool {
		info, _ := old.view().Find(id)
		return !info.Alive || info.Slot < 0
	}
	for since := time.Now(); slices.ContainsFunc(g.alive(), unknown) && time.Since(since) < time.Minute; {
		time.Sleep(100 * time.Millisecond)
	}
	old.Drain.Stop(old.ctx, nil)
	if held := cluster.Held(old.Table, old.id); held > 0 {
		return fmt.Errorf("node %d has stopped with %d partitions", i, held)
	}
	g.crash(i)
	return nil
}

// lose kills all nodes, and returns the snapshot with which kai backup seal --lost ends the generation.
func (g *generation) lose() (string, error) {
	ctx := context.Background()
	written := time.Now()
	time.Sleep(2 * time.Second) // for the log
	for i := range g.nodes {
		g.crash(i)
	}
	target := continuous.Target{Base: g.w.manifest(g.founding.Snapshot), Cluster: g.founding.ClusterID}
	point, err := continuous.Open(ctx, g.w.bucket, target, nil)
	if must(err); point.End.Before(written.Add(-time.Second)) {
		return "", fmt.Errorf("the log ends %v before the last write", written.Sub(point.End))
	}
	founding, err := json.Marshal(g.founding)
	must(err)
	_, err = backup.Found(ctx, g.w.bucket, backup.Founded{
		Name: g.founding.Name, Generation: g.founding.Generation, Cluster: g.founding.ClusterID, Founding: founding,
	})
	must(err)
	ctl := backupctl.Controller{Bucket: g.w.bucket}
	if _, err := ctl.SealLost(ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName}); err != nil {
		return "", err
	}
	seal, err := backup.SealOf(ctx, g.w.bucket, g.founding.Name, g.founding.Generation)
	must(err)
	return seal.Snapshot, nil
}

// dataPacks returns the packs with records that m has and older, which may be nil, has not.
func dataPacks(m, older *backup.Manifest) (ids []backup.PackID) {
	packs := m.Packs()
	for _, e := range m.Entries {
		for _, table := range append(slices.Clone(e.Bases), e.Table) {
			delete(packs, table.Pack)
		}
	}
	for id := range packs {
		if older == nil || older.Packs()[id] == 0 {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(x, y backup.PackID) int { return slices.Compare(x[:], y[:]) })
	return ids
}

// damage overwrites, truncates or deletes packs, and returns a function that puts them back.
func (w *damageWorld) damage(ids ...backup.PackID) (undo func()) {
	ctx := context.Background()
	before := map[string][]byte{}
	all, _, err := w.bucket.ListPage(ctx, blob.FirstPageToken, 1000, &blob.ListOptions{Prefix: "packs/"})
	must(err)
	for _, o := range all {
		if !slices.ContainsFunc(ids, func(id backup.PackID) bool { return strings.Contains(o.Key, id.String()) }) {
			continue
		}
		content, err := w.bucket.ReadAll(ctx, o.Key)
		must(err)
		before[o.Key] = slices.Clone(content)
		switch w.random.intn(3) {
		case 0:
			must(w.bucket.Delete(ctx, o.Key))
			continue
		case 1:
			content = content[:len(content)/2]
		default:
			content[len(content)-min(len(content)/2, 20)] ^= 0xff // not in the text at the start
		}
		must(w.bucket.WriteAll(ctx, o.Key, content, nil))
	}
	if len(before) == 0 {
		panic("there is no pack to damage")
	}
	return func() {
		for key, content := range before {
			must(w.bucket.WriteAll(ctx, key, content, nil))
		}
	}
}

// check reads every key. It returns the partitions that do not answer, and an error if any answer is wrong.
func (g *generation) check() (unavailable []int, err error) {
	for _, key := range slices.Sorted(maps.Keys(g.w.values)) {
		p := g.partitionOf(key)
		if slices.Contains(unavailable, p) {
			continue
		}
		switch value, ok := g.do(record.Op{Kind: record.Get, Key: []byte(key)}, 6); {
		case !ok:
			unavailable = append(unavailable, p)
		case value != g.w.values[key]:
			return nil, fmt.Errorf("%s is %q instead of %q", key, value, g.w.values[key])
		}
	}
	slices.Sort(unavailable)
	return unavailable, nil
}

// whole is check for a cluster that must serve every key.
func (g *generation) whole() error {
	unavailable, err := g.check()
	if len(unavailable) > 0 {
		return fmt.Errorf("partitions %v are unavailable", unavailable)
	}
	return err
}

type unsuspecting struct {
	drain.Gossip
	inc *incarnation
}

func (u unsuspecting) View() *ring.View { return u.inc.viewWithoutSuspicion() }

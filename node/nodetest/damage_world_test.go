package nodetest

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
	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/data/cluster"
	"kai/node/internal/data/topology"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/hibernation"
	"kai/node/record"
	"kai/node/replica"
	"kai/node/ring"
)

const damageKeys = 120

// damageWorld is a bucket, the generations that follow each other in it, and what their clients have written.
type damageWorld struct {
	seed   uint64
	random rng
	bucket *backup.Bucket
	values map[string]string // "" for a key that was deleted or flushed
	made   []*generation

	unlogged   atomic.Bool   // there is no continuous backup
	spares     int           // nodes that may join a generation
	staleHint  bool          // movers take every partition for unavailable
	noRepair   bool          // replicas do not compare their records
	noReadBack bool          // a hibernation reads nothing back
	packDelay  time.Duration // of each read of a pack by a hibernating node
	hangs      bool          // the last node gets no answer to its uploads
	load       bootstrap.Rule
	archive    archive.Rule
	// beforeLoad, if not nil, runs before a node of a later generation starts.
	beforeLoad func(node int)
}

// generation is a cluster with real archivers, logs, quarantines and hibernations.
type generation struct {
	*Cluster
	w     *damageWorld
	f     ring.Founding
	parts sync.Map // *incarnation to *backupParts
	taken int
}

type backupParts struct {
	journal    *continuous.Journal
	quarantine *bootstrap.Quarantine
	archiver   *archive.Archiver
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
	g.f = ring.Founding{
		Name: archivedName, ClusterID: fmt.Sprint("cluster", number), Generation: uint32(number), Snapshot: snapshot,
		Partitions: partitions, Quorum: cfg.Quorum, VNodes: 16,
		Nodes: []ring.Node{{ID: nodeID(0)}, {ID: nodeID(1)}, {ID: nodeID(2)}},
	}
	cfg.hooks = &hooks{
		replica: func(inc *incarnation, o *replica.Options) {
			parts := &backupParts{journal: continuous.NewJournal(partitions, continuous.JournalBytes)}
			g.parts.Store(inc, parts)
			o.Stored = parts.journal.Record
		},
		topology: func(inc *incarnation, o *topology.Options) {
			q := bootstrap.NewQuarantine(bootstrap.QuarantineOptions{
				Self: inc.id, Founding: g.f, Table: inc.table, Replica: inc.replica, Peers: inc.peer,
				Bucket: opener(w.bucket), Logger: inc.c.logs, Poll: 500 * time.Millisecond,
			})
			g.of(inc).quarantine, o.JoinUnloaded = q, q.Join
			o.Unavailable = func(p ring.Partition) bool { return q.Unavailable(p) || q != nil && w.staleHint }
		},
		drain: g.wireHibernation,
		open:  g.open,
	}
	g.Cluster = NewCluster(cfg)
	w.made = append(w.made, g)
	return g
}

func (g *generation) of(inc *incarnation) *backupParts {
	parts, _ := g.parts.Load(inc)
	return parts.(*backupParts)
}

// lateEras reads the eras of a keyspace that does not exist yet when the archiver is built.
type lateEras struct{ inc *incarnation }

func (e lateEras) LearnEra(p ring.Partition) error { return e.inc.keys.LearnEra(p) }
func (e lateEras) Era() uint32                     { return e.inc.keys.Era() }

func (g *generation) wireHibernation(inc *incarnation, o *drain.Options, c *drain.Cluster) {
	w := g.w
	bucket := opener(tapped(w.bucket.Bucket, func(call bucketCall) error {
		if !call.write && strings.HasSuffix(call.key, ".kp") {
			time.Sleep(w.packDelay)
		}
		if call.write && w.hangs && inc.index == 2 {
			<-inc.ctx.Done()
		}
		return inc.ctx.Err()
	}))
	a := archive.New(archive.Options{
		Self: inc.id, Founding: g.f, Bucket: bucket, Logger: inc.c.logs, Configuration: inc.table.Configuration,
		Merger:  func() archive.Merger { return inc.repairer.Merger(g.f.Quorum) },
		Members: func() []ring.NodeInfo { return inc.view().Nodes }, Quiet: inc.lifecycle.Closed, Ended: inc.seal.Ended,
		Upgraded: func() bool { return true }, Eras: lateEras{inc}, Quarantine: g.of(inc).quarantine,
		Without: w.archive,
	})
	g.of(inc).archiver = a
	stoppingTiming(o)
	o.Timing.Confirm, o.Timing.Poll = 2*time.Second, 300*time.Millisecond
	o.Hibernate, o.ReplaceAfter, o.Timeout, o.ShutdownDelay = true, time.Hour, time.Minute, 0
	c.Backup = &drain.Backup{
		Freeze: inc.seal.Freeze, Final: a.Final, FinalIncrement: a.FinalIncrement, Leave: a.Leave, Newest: a.Newest,
	}
	if !w.noReadBack {
		c.Backup.ReadBack = a.ReadBack
	}
	c.Hibernations, c.Gate = hibernation.Record{Bucket: bucket, Founding: g.f}, inc.seal
}

// open loads the initial snapshot and starts the background work.
func (g *generation) open(inc *incarnation) {
	w, c, parts := g.w, inc.c, g.of(inc)
	if w.beforeLoad != nil {
		w.beforeLoad(inc.index)
	}
	ctx, cancel := context.WithTimeout(inc.ctx, time.Minute)
	defer cancel()
	must(bootstrap.Load(ctx, bootstrap.Options{
		Self: inc.id, Founding: g.f, Initial: c.first, Table: inc.table, Replica: inc.replica, Meta: inc.volume,
		Snapshots:  bootstrap.FromBucket(opener(w.bucket), func() {}, g.f.ClusterID),
		Quarantine: parts.quarantine, Wall: inc.wall, Logger: c.logs, Without: w.load,
	}))
	go func() { must(parts.quarantine.Run(inc.ctx)) }()
	go func() { _ = inc.drain.Run(inc.ctx) }()
	began := time.Now()
	if g.f.Snapshot != "" {
		began = w.manifest(g.f.Snapshot).Cut
	}
	log := continuous.New(continuous.Options{
		Self: inc.id, Cluster: g.f.ClusterID, Partitions: c.Partitions, Quorum: c.Quorum,
		Interval: 150*time.Millisecond + time.Duration(inc.index), Timeout: c.Timeout / 4,
		Skew: snapshotMargin, Margin: 2 * c.Timeout, Journal: parts.journal, Coordinator: inc.coordinator,
		Configuration: inc.table.Configuration, Voting: inc.replica.Healthy, Scan: inc.volume.Scan, Peers: inc.peer,
		Bucket: opener(w.bucket), Logger: c.logs, Enabled: func() bool { return !w.unlogged.Load() },
		Nodes:  func() []ring.NodeID { return []ring.NodeID{nodeID(0), nodeID(1), nodeID(2)} },
		Newest: func() time.Time { return began },
	})
	log.Begin(inc.life == 1)
	inc.changes = log.Serve
	go func() { must(log.Run(inc.ctx)) }()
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
	for try := 0; g.nodes[0].current().keys.FlushAll(context.Background(), 0) != nil; try++ {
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
	name := fmt.Sprint(g.f.ClusterID, "-", g.taken)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	must(g.of(g.nodes[0].current()).archiver.FinalIncrement(ctx, name, func(int) time.Duration { return 0 }))
	return g.w.manifest(name)
}

func (w *damageWorld) manifest(name string) *backup.Manifest {
	m, err := backup.Open(context.Background(), w.bucket, name)
	must(err)
	return m
}

// hibernate stops all nodes and returns the snapshot that they have recorded.
func (g *generation) hibernate() (*backup.Manifest, error) {
	var stops sync.WaitGroup
	failures := make([]error, len(g.nodes))
	for _, id := range g.alive() {
		stops.Go(func() {
			i := g.index[id]
			inc := g.nodes[i].current()
			failures[i] = inc.drain.Stop(inc.ctx, nil).Err
			g.crash(i)
		})
	}
	stops.Wait()
	h, _, err := hibernation.Record{Bucket: opener(g.w.bucket), Founding: g.f}.Current(context.Background())
	if err != nil || h.Snapshot == "" {
		return nil, errors.Join(err, errors.New("the cluster did not hibernate"))
	}
	return g.w.manifest(h.Snapshot), errors.Join(failures...)
}

// replaceAll replaces the first three nodes by the spares, one at a time, as a rollout does.
func (g *generation) replaceAll() error {
	for i := range 3 {
		g.join(3 + i)
		old := g.nodes[i].current()
		unknown := func(id ring.NodeID) bool {
			info, _ := old.view().Find(id)
			return !info.Alive || info.Slot < 0
		}
		for since := time.Now(); slices.ContainsFunc(g.alive(), unknown) && time.Since(since) < time.Minute; {
			time.Sleep(100 * time.Millisecond)
		}
		old.drain.Stop(old.ctx, nil)
		if held := cluster.Held(old.table, old.id); held > 0 {
			return fmt.Errorf("node %d has stopped with %d partitions", i, held)
		}
		g.crash(i)
	}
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
	target := continuous.Target{Base: g.w.manifest(g.f.Snapshot), Cluster: g.f.ClusterID}
	point, err := continuous.Open(ctx, g.w.bucket, target, nil)
	if must(err); point.End.Before(written.Add(-time.Second)) {
		return "", fmt.Errorf("the log ends %v before the last write", written.Sub(point.End))
	}
	founding, err := json.Marshal(g.f)
	must(err)
	_, err = backup.Found(ctx, g.w.bucket, backup.Founded{
		Name: g.f.Name, Generation: g.f.Generation, Cluster: g.f.ClusterID, Founding: founding,
	})
	must(err)
	ctl := backupctl.Controller{Bucket: g.w.bucket}
	if _, err := ctl.SealLost(ctx, backupctl.SealLostOptions{Cluster: g.f.Name, Confirm: g.f.Name}); err != nil {
		return "", err
	}
	seal, err := backup.SealOf(ctx, g.w.bucket, g.f.Name, g.f.Generation)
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

package sim

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/bucket/archive"
	gen "kai/node/internal/bucket/generation"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/lifecycle/seal"
	"kai/node/internal/member"
	"kai/node/internal/storage/store"
	"kai/node/record"
)

// hibernationFaults is what goes wrong in a sleepyWorld.
type hibernationFaults struct {
	crashAt   string // the first process to reach this step crashes
	crashAll  bool   // and all old nodes with it
	flaky     int    // percentage of bucket requests that fail, some after taking effect
	losesPack bool   // the packs vanish just before the first manifest is written
	refuses   bool   // the last node cannot store its suspension
	slowNew   bool   // the empty nodes' claim is delayed until the old nodes have made theirs
}

// sleepyWorld is a cluster with KAI_HIBERNATE, its bucket, and the empty nodes that may replace it.
type sleepyWorld struct {
	hibernationFaults
	old    *Cluster
	next   atomic.Pointer[Cluster]
	shared *blob.Bucket
	writes ledger
	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	blind             atomic.Bool // old nodes cannot reach the bucket
	crashed, lostPack atomic.Bool
	requests          atomic.Uint64
	lastRead          atomic.Int64 // when the last get began that an old node answered
	sealedAt          atomic.Int64
	failure           atomic.Pointer[error]
}

var errBucketFault = errors.New("503 slow down")

func newSleepyWorld(seed uint64, nodes int, faults hibernationFaults) *sleepyWorld {
	w := &sleepyWorld{hibernationFaults: faults, shared: memblob.OpenBucket(nil)}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	cfg := stoppingConfig(seed, nodes)
	w.configure(&cfg)
	w.old = newCluster(cfg)
	_, err := w.registry(&backup.Bucket{Bucket: w.shared}).Claim(w.ctx, w.old.founding)
	must(err)
	w.old.startAll()
	for _, n := range w.old.nodes {
		w.run(n.current())
	}
	return w
}

func (w *sleepyWorld) close() {
	w.cancel()
	w.tasks.Wait()
	if next := w.next.Load(); next != nil {
		next.end()
	}
	w.old.end()
}

func (w *sleepyWorld) registry(b *backup.Bucket) gen.Registry {
	return gen.Registry{Bucket: opener(b), Name: clusterName}
}

// hibernating sets KAI_HIBERNATE and KAI_DRAIN_TIMEOUT. A lone old node waits for the others for patience.
func hibernating(cfg *Config, timeout, patience time.Duration) {
	adjust(cfg, func(_ *incarnation, o *member.Options) {
		o.Config.Hibernate, o.Config.DrainTimeout, o.Config.ShutdownDelay = true, timeout, 0
	})
	adjust(cfg, func(_ *incarnation, o *drain.Options) {
		stoppingTiming(o)
		o.Timing.Confirm, o.Timing.Poll, o.ReplaceAfter = 2*time.Second, 300*time.Millisecond, patience
	})
}

// configure gives each old node its own handle of the bucket, and lets it crash at each durable step.
func (w *sleepyWorld) configure(cfg *Config) {
	hibernating(cfg, 20*time.Second, 8*time.Second)
	cfg.archives = true
	// A blind node's outage must outlast its wait for the bucket, after which only its disk can restrain it.
	adjust(cfg, func(_ *incarnation, o *member.GenerationWait) {
		o.Patience, o.Vouched = 0, func() bool { return true }
	})
	adjust(cfg, func(inc *incarnation, o *archive.Options) { o.Poll = time.Second + time.Duration(inc.index) })
	adjust(cfg, func(inc *incarnation, o *member.Options) {
		o.Bucket = bucketHandle(opener(tapped(w.shared, func(call bucketCall) error {
			if w.blind.Load() {
				return errBucketFault
			}
			return w.tap(inc.ctx, call, func() { w.old.crash(inc.index) })
		})))
	})
	adjust(cfg, func(inc *incarnation, o *drain.Cluster) {
		o.Gate = tappedGate{inc.Seal, func(step string) error {
			if w.refuses && inc.index == inc.c.Nodes-1 {
				return store.ErrFull
			}
			w.reach(step, func() { w.old.crash(inc.index) })
			return inc.ctx.Err()
		}}
	})
}

// tappedGate makes steps of a node's suspension and resumption.
type tappedGate struct {
	*seal.Seal
	step func(string) error
}

func (g tappedGate) around(name string, do func() error) error {
	if err := g.step("before " + name); err != nil {
		return err
	}
	return errors.Join(do(), g.step("after "+name))
}

func (g tappedGate) Suspend(ctx context.Context, number uint32, grace time.Duration) error {
	return g.around("suspend", func() error { return g.Seal.Suspend(ctx, number, grace) })
}

func (g tappedGate) Resume(ctx context.Context, number uint32) error {
	return g.around("resume", func() error { return g.Seal.Resume(ctx, number) })
}

// reach crashes a process if it is the first at the chosen step.
func (w *sleepyWorld) reach(step string, crash func()) {
	if step != w.crashAt || w.crashed.Swap(true) {
		return
	}
	crash()
	for i := 0; w.crashAll && i < w.old.Nodes; i++ {
		w.old.crash(i)
	}
}

// tap applies latency, faults and crashes to a request of the process whose life is ctx.
func (w *sleepyWorld) tap(ctx context.Context, call bucketCall, crash func()) error {
	object := path.Base(call.key)
	if strings.HasPrefix(call.key, "packs/") {
		object = "pack"
	} else if strings.Contains(call.key, "/parts/") {
		object = "part"
	}
	r := rng{seed: mix(w.old.seed, 2929, w.requests.Add(1))}
	switch {
	case call.done:
		if object == "SEALED" {
			w.sealedAt.CompareAndSwap(0, time.Now().UnixNano())
		}
		w.reach("after "+object, crash)
	case !beat.Sleep(ctx, r.between(time.Millisecond, 20*time.Millisecond)):
	case call.write:
		if object == "MANIFEST" && w.losesPack && !w.lostPack.Swap(true) {
			w.deletePacks()
		}
		w.reach("before "+object, crash)
	}
	if ctx.Err() == nil && r.chance(w.flaky) {
		return errBucketFault
	}
	return ctx.Err()
}

// run starts an old node's clients.
func (w *sleepyWorld) run(inc *incarnation) {
	go func() {
		for k := 0; beat.Sleep(inc.ctx, 100*time.Millisecond+time.Duration(inc.index)); k++ {
			go w.writes.put(inc, fmt.Sprintf("key-%d-%d-%d", inc.index, inc.life, k), 1)
			go func() {
				if began := time.Now(); getStatus(inc, "probe") == record.NotFound && inc.alive() {
					w.lastRead.Store(began.UnixNano())
				}
			}()
		}
	}()
}

func getStatus(inc *incarnation, key string) record.Status {
	s := inc.session()
	defer s.Close()
	var result [1]record.Result
	s.Execute([]record.Op{{Kind: record.Get, Key: []byte(key)}}, result[:])
	return result[0].Status
}

// stop sends SIGTERM to old nodes at the given offsets in milliseconds, and waits until they have exited.
func (w *sleepyWorld) stop(first int, at ...int) {
	var stops sync.WaitGroup
	for i, offset := range at {
		stops.Go(func() {
			time.Sleep(time.Duration(offset)*time.Millisecond + time.Duration(i))
			inc := w.old.nodes[first+i].current()
			inc.Drain.Stop(inc.ctx, nil)
			time.Sleep(50 * time.Millisecond)
			w.old.crash(inc.index)
		})
	}
	stops.Wait()
}

func (w *sleepyWorld) restart(i int) {
	w.old.start(i)
	w.run(w.old.nodes[i].current())
}

// supervise keeps an old node running from after a delay on, until it is superseded.
func (w *sleepyWorld) supervise(i int, delay time.Duration) {
	w.tasks.Go(func() {
		for ; beat.Sleep(w.ctx, delay); delay = 300 * time.Millisecond {
			if w.old.nodes[i].current().superseded.Load() {
				return
			}
			if !w.old.nodes[i].current().alive() {
				w.restart(i)
			}
		}
	})
}

// launch starts a group of empty nodes after a delay. Like package membership, it follows the registry; unlike it,
// it never defers to old nodes. It is restarted after a crash.
func (w *sleepyWorld) launch(nodes int, delay time.Duration) {
	w.tasks.Go(func() {
		pending := func() bool { return w.next.Load() == nil && w.failure.Load() == nil }
		for ; pending() && beat.Sleep(w.ctx, delay); delay = 300 * time.Millisecond {
			life, crash := context.WithCancel(w.ctx)
			_ = w.bootstrapNext(life, nodes, tapped(w.shared, func(call bucketCall) error {
				for w.slowNew && call.write && path.Base(call.key) == "RESUMED" && !w.exists(call.key) &&
					beat.Sleep(life, retryPause) {
				}
				return w.tap(life, call, crash)
			}))
			crash()
		}
	})
}

// takeOver ends the hibernation as empty nodes do that have loaded its snapshot.
func (w *sleepyWorld) takeOver(ctx context.Context, b *backup.Bucket) error {
	s, err := w.registry(b).Newest(ctx)
	if err == nil && s.Phase == gen.Hibernated {
		err = backup.CheckResumable(ctx, b, s.Snapshot)
	}
	if err == nil {
		_, err = s.TakeOver(ctx)
	}
	return err
}

func (w *sleepyWorld) bootstrapNext(ctx context.Context, nodes int, b *backup.Bucket) error {
	registry := w.registry(b)
	g, err := registry.Ground(ctx)
	if err != nil || g.Hibernated {
		return errors.Join(err, w.takeOver(ctx, b))
	}
	if g.Founded != nil {
		return nil
	}
	cfg := stoppingConfig(w.old.seed+1, nodes)
	cfg.Moving = false
	cfg.origin = origin{clusterID: "next", generation: g.Generation + 1, begunFrom: g.Snapshot}
	useBucket(&cfg, &backup.Bucket{Bucket: w.shared})
	next := NewCluster(cfg)
	for began := time.Now(); len(next.alive()) < nodes; time.Sleep(retryPause) {
		if time.Since(began) > 5*time.Second {
			err := fmt.Errorf("the next generation cannot load snapshot %s", g.Snapshot)
			w.failure.Store(&err)
			next.end()
			return nil
		}
	}
	w.next.Store(next)
	return nil
}

func (w *sleepyWorld) deletePacks() {
	packs, _, err := w.shared.ListPage(w.ctx, blob.FirstPageToken, 1000, &blob.ListOptions{Prefix: "packs/"})
	must(err)
	for _, pack := range packs {
		must(w.shared.Delete(w.ctx, pack.Key))
	}
}

func (w *sleepyWorld) exists(key string) bool {
	found, err := w.shared.Exists(context.Background(), key)
	must(err)
	return found
}

// recorded reports whether the bucket has the given object of the first hibernation.
func (w *sleepyWorld) recorded(object string) bool {
	return w.exists("clusters/" + clusterName + "/00000001/hibernations/00000001/" + object)
}

// serving waits for a generation to answer a get, and returns one of its nodes, or nil.
func (w *sleepyWorld) serving(patience time.Duration) *incarnation {
	for since := time.Now(); time.Since(since) < patience; time.Sleep(100 * time.Millisecond) {
		if next := w.next.Load(); next != nil {
			return next.nodes[0].current()
		}
		for _, n := range w.old.nodes {
			if inc := n.current(); w.lastRead.Load() > since.UnixNano() && inc.alive() && !inc.Lifecycle.Closed() {
				return inc
			}
		}
	}
	return nil
}

// verify checks that only one generation has served at a time, and that inc finds every acknowledged write.
func (w *sleepyWorld) verify(inc *incarnation) error {
	if sealed := w.sealedAt.Load(); sealed != 0 && w.lastRead.Load() > sealed {
		return errors.New("an old node answered a get after empty nodes had taken over")
	}
	w.writes.mu.Lock()
	acknowledged := &ledger{keys: w.writes.keys} // a copy, because clients go on writing
	w.writes.mu.Unlock()
	return acknowledged.check(func(key string) bool {
		status := getStatus(inc, key)
		for try := 0; try < 20 && status != record.Found && status != record.NotFound; try++ {
			time.Sleep(100 * time.Millisecond)
			status = getStatus(inc, key)
		}
		return status == record.Found
	})
}

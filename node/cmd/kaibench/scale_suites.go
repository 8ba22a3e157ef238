package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/cli/adminclient"
)

const (
	smallValue = 100
	// lightRate is the requests per second of the load beside a join or drain.
	lightRate = 2000
	// settleTime lets nodes finish writing before their disk writes are counted.
	settleTime = 2 * time.Second
)

// scaleRun is one suite on one build.
type scaleRun struct {
	scalePlan
	reporter
	cluster *scaleCluster
	failed  uint64 // requests, in all phases
}

func (r *scaleRun) wants(phase string) bool { return !slices.Contains(r.skip, phase) }

// load describes requests to the initial nodes for keys 0 to keys-1.
func (r *scaleRun) load(keys, value int) Load {
	l := defaultLoad()
	l.Targets, l.Keys, l.ValueBytes, l.Duration = r.cluster.targets[:scaleNodes], keys, value, r.window
	l.Compressible, l.Seed = true, rand.Uint64()
	return l
}

func (r *scaleRun) recordErrors(name string, count uint64, first string) {
	r.failed += count
	r.record(name+": errors", float64(count))
	if first != "" {
		r.notef("first error: %s", first)
	}
}

// store writes count keys from first on.
func (r *scaleRun) store(ctx context.Context, first, count, value int) (Result, error) {
	result, err := r.load(count, value).bulk(ctx, count, func(i int) int { return first + i })
	return result, cmp.Or(err, r.cluster.alive())
}

// values loads large values of three sizes in turn, beside a light reader of small ones.
func (r *scaleRun) values(ctx context.Context) error {
	reader := r.load(1000, smallValue)
	reader.Conns, reader.Gets, reader.Rate, reader.Preload, reader.Duration = scaleNodes, 100, 500, true, r.window/2
	idle, err := reader.Run(ctx)
	if err != nil {
		return err
	}
	reader.Preload, reader.MustHit = false, true
	r.record("light reader on an idle cluster: p99, ms", idle.Get.P99/1e3)
	for i, step := range []struct {
		name         string
		count, value int
	}{{"10kB", 50_000, 10_000}, {"100kB", 8000, 100_000}, {"1MB", 800, 1_000_000}} {
		if !r.wants(step.name) {
			continue
		}
		count, name := int(float64(step.count)*r.fraction), "load "+step.name
		r.notef("storing %d values of %s", count, step.name)
		written, cpu, peak := r.cluster.written(), r.cluster.cpu(), r.cluster.watchMemory()
		var result Result
		gets, readErrors, err := reader.beside(ctx, func() (err error) {
			result, err = r.store(ctx, (i+1)*maxKeys/4, count, step.value)
			return err
		})
		time.Sleep(settleTime)
		r.record(name+": peak anonymous memory, MiB", float64(peak()>>20))
		if err != nil {
			return err
		}
		stored := max(float64(result.Set.Count)*float64(step.value), 1)
		r.record(name+": MB/s", stored/1e6/result.Load.Duration.Seconds())
		r.record(name+": bytes written per byte stored", float64(r.cluster.written()-written)/scaleNodes/stored)
		r.record(name+": CPU seconds per GB", (r.cluster.cpu()-cpu).Seconds()/stored*1e9)
		r.record(name+": light reader's p99, ms", gets.P99/1e3)
		r.recordErrors(name, result.Errors()+readErrors, result.FirstFault)
	}
	_, err = r.mixed(ctx, "after large values", reader.Keys)
	return err
}

// moves measures a join and a drain with 10 kB values.
func (r *scaleRun) moves(ctx context.Context) error {
	count, value := int(50_000*r.fraction), 10_000
	rate, err := sequentialRate(r.cluster.dir, count*value)
	if err != nil {
		return err
	}
	r.record("sequential writes to the disk, MiB/s", rate/(1<<20))
	result, err := r.store(ctx, 0, count, value)
	if err != nil {
		return err
	}
	r.recordErrors("10kB, load before the moves", result.Errors(), result.FirstFault)
	if r.wants("snapshot") {
		if _, _, err := r.cluster.snapshot(ctx, "full"); err != nil {
			return err
		}
	}
	return r.rebalance(ctx, "10kB", count, value)
}

// smallRecords loads small records in tenths. It measures the cluster after the first tenth and after the last.
func (r *scaleRun) smallRecords(ctx context.Context) error {
	tenth := r.records / 10
	peak := r.cluster.watchMemory()
	defer func() { r.record("100B: peak anonymous memory, MiB", float64(peak()>>20)) }()
	var loadRates, mixedRates []float64
	var all Result
	for i := range 10 {
		cpu := r.cluster.cpu()
		result, err := r.store(ctx, i*tenth, tenth, smallValue)
		if err != nil {
			return err
		}
		all.Refused += result.Errors()
		if result.FirstFault != "" {
			all.FirstFault = result.FirstFault
		}
		r.notef("tenth %d: %.0f sets/s, %.1f µs of CPU each, %d errors", i+1, result.OpsPerSecond,
			float64((r.cluster.cpu()-cpu).Microseconds())/float64(tenth), result.Errors())
		if i != 0 && i != 9 {
			continue
		}
		count := (i + 1) * tenth
		name := fmt.Sprintf("%d records", count)
		r.record(name+": sets/s of the last tenth", result.OpsPerSecond)
		mixed, err := r.mixed(ctx, name, count)
		if err == nil {
			err = r.snapshots(ctx, name, count)
		}
		if err != nil {
			return err
		}
		loadRates, mixedRates = append(loadRates, result.OpsPerSecond), append(mixedRates, mixed)
	}
	r.recordErrors("load 100B", all.Refused, all.FirstFault)
	r.record("load rate, last tenth to first", loadRates[1]/loadRates[0])
	if r.wants("mixed") {
		r.record("90% gets, all records to a tenth", mixedRates[1]/mixedRates[0])
	}
	return r.rebalance(ctx, "100B", 10*tenth, smallValue)
}

// mixed measures unpipelined requests, 90% of them gets, over uniformly chosen keys.
func (r *scaleRun) mixed(ctx context.Context, name string, keys int) (float64, error) {
	if !r.wants("mixed") {
		return 0, nil
	}
	l := r.load(keys, smallValue)
	l.MustHit, l.Warmup = r.failed == 0, r.window/4
	result, err := l.Run(ctx)
	if err != nil {
		return 0, err
	}
	r.record(name+": 90% gets, requests/s", result.OpsPerSecond)
	r.recordErrors(name+": 90% gets", result.Errors(), result.FirstFault)
	return result.OpsPerSecond, nil
}

// snapshots compares a snapshot after a change to 1% of the keys with the one before it, in which at least nine
// tenths of the records were new.
func (r *scaleRun) snapshots(ctx context.Context, name string, keys int) error {
	if !r.wants("snapshot") {
		return nil
	}
	fullTime, full, err := r.cluster.snapshot(ctx, fmt.Sprint("full-", keys))
	if err != nil {
		return err
	}
	result, err := r.load(keys, smallValue).bulk(ctx, keys/100, func(i int) int { return 100*i + rand.IntN(100) })
	if err != nil {
		return err
	}
	r.failed += result.Errors()
	took, grown, err := r.cluster.snapshot(ctx, fmt.Sprint("changed-", keys))
	if err != nil {
		return err
	}
	r.record(name+": full snapshot, s", fullTime.Seconds())
	r.record(name+": snapshot after a 1% change, s", took.Seconds())
	r.record(name+": its size, % of the full one", 100*float64(grown)/float64(full))
	return nil
}

// adminClient reaches the first node with the credentials among the plan's settings.
func (r *scaleRun) adminClient() (console.Client, error) {
	environ := map[string]string{}
	for _, setting := range r.cluster.plan.env {
		name, value, _ := strings.Cut(setting, "=")
		environ[name] = value
	}
	return adminclient.New(r.cluster.admins[0], environ, false)
}

// rebalance adds a fourth node and then drains the first, both under light load.
func (r *scaleRun) rebalance(ctx context.Context, name string, keys, value int) error {
	if !r.wants("join") {
		return nil
	}
	light := r.load(keys, value)
	light.Conns, light.Rate = 2*scaleNodes, lightRate
	admin, err := r.adminClient()
	if err != nil {
		return err
	}
	joiner := r.cluster.ports[nodePorts*scaleNodes+3]
	dataBytes := float64(keys) * float64(keyLen+value)
	err = r.move(ctx, admin, name+" join", light, dataBytes, r.cluster.addNode, func(ring console.Ring) (int, bool) {
		i := slices.IndexFunc(ring.Nodes, func(n console.RingNode) bool { return n.AdminAddr == joiner })
		if i < 0 {
			return 0, false
		}
		n := ring.Nodes[i]
		return n.Partitions, n.Partitions > 0 && n.In == 0 && n.Share > 0.9
	})
	if err != nil || !r.wants("drain") {
		return err
	}
	drain := func() error {
		_, err := admin.SetDrain(ctx, "", true, false)
		return err
	}
	return r.move(ctx, admin, name+" drain", light, dataBytes, drain, func(ring console.Ring) (int, bool) {
		n := ring.Nodes[slices.IndexFunc(ring.Nodes, func(n console.RingNode) bool { return n.ID == ring.NodeID })]
		return -n.Partitions, n.Partitions == 0
	})
}

// move calls begin and watches the ring until progress reports the end, or for moveLimit. Progress counts partitions,
// so the rate is in users' bytes whether they came from peers or from the bucket.
func (r *scaleRun) move(
	ctx context.Context, admin console.Client, name string, light Load, dataBytes float64,
	begin func() error, progress func(console.Ring) (partitions int, done bool),
) error {
	ring, err := admin.Ring(ctx)
	if err != nil {
		return err
	}
	before, _ := progress(ring)
	var after int
	var took time.Duration
	gets, failed, err := light.beside(ctx, func() error {
		began := time.Now()
		err := begin()
		for done := false; err == nil && !done && took < r.moveLimit; took = time.Since(began) {
			time.Sleep(200 * time.Millisecond)
			if ring, err = admin.Ring(ctx); err == nil {
				after, done = progress(ring)
				err = r.cluster.alive()
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	r.notef("%s: %d partitions in %.1f s", name, after-before, took.Seconds())
	r.record(name+": MiB/s", dataBytes*float64(after-before)/float64(ring.Cluster.Partitions)/(1<<20)/took.Seconds())
	r.record(name+": p99 of gets, ms", gets.P99/1e3)
	r.recordErrors(name, failed, "")
	return nil
}

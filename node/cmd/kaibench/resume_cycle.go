package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
)

const (
	// resumeName is the cluster's name in the bucket.
	resumeName = "resume"
	// resumePatience bounds each phase.
	resumePatience = 10 * time.Minute
	// At least coldGets are sent over coldConns connections, one at a time on each.
	coldGets, coldConns = 200, 32
)

var hibernating = []string{"KAI_HIBERNATE=true", "KAI_CLUSTER=" + resumeName}

// resumeRun is one cycle of one build: a resume on empty nodes, a load, and a hibernation.
type resumeRun struct {
	scaleRun
	count  int
	bucket *backup.Bucket // the S3 server's directory, which is read and written without the delay
}

func (r *resumeRun) note(name string, value float64) { r.record(sizeName(r.count)+": "+name, value) }

func (p resumePlan) measure(ctx context.Context, report reporter, count int) error {
	c, err := newScaleCluster(p.scalePlan, p.binaries[report.build])
	defer c.close()
	if err != nil {
		return err
	}
	if p.keep {
		report.notef("logs and data are in %s", c.dir)
	}
	server := &system{dir: c.dir, keep: true, roundTrip: p.delay}
	defer server.close()
	settings, err := server.startS3(ctx, p.server, c.bucket())
	if err != nil {
		return err
	}
	c.plan.env = slices.Concat(settings, continuousBackup, hibernating, p.env)
	dir, err := backup.OpenDir(c.bucket(), false)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	r := &resumeRun{scaleRun{scalePlan: p.scalePlan, cluster: c, reporter: report}, count, &backup.Bucket{Bucket: dir}}
	if err := r.prepare(ctx); err != nil {
		return fmt.Errorf("prepare the bucket: %w", err)
	}
	before := r.snapshotBytes()
	if err := r.resume(ctx); err != nil {
		return err
	}
	if err := r.hibernate(ctx); err != nil {
		return err
	}
	r.note("snapshots before the cycle, MB", before/1e6)
	r.note("snapshots added by the cycle, MB", (r.snapshotBytes()-before)/1e6)
	r.note("log added by the cycle, MB", float64(dirSize(c.bucket()+"/log"))/1e6)
	return nil
}

// sleepAndWake hibernates the cluster, and resumes it on empty nodes.
func (r *scaleRun) sleepAndWake(ctx context.Context, count int) error {
	if !r.wants("resume") || r.build == earlierBuild { // kaibench resume compares the builds
		return nil
	}
	dir, err := backup.OpenDir(r.cluster.bucket(), false)
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	cycle := &resumeRun{*r, count, &backup.Bucket{Bucket: dir}}
	if err := cycle.hibernate(ctx); err != nil {
		return err
	}
	if err := r.cluster.destroyNodes(); err != nil {
		return err
	}
	return cycle.resume(ctx)
}

func (r *resumeRun) snapshotBytes() float64 {
	return float64(dirSize(r.cluster.bucket()+"/packs") + dirSize(r.cluster.bucket()+"/snapshots"))
}

// prepare bootstraps an empty cluster, destroys it, and records a hibernation with generated records for it.
func (r *resumeRun) prepare(ctx context.Context) error {
	c := r.cluster
	if err := c.addNodes(); err != nil {
		return err
	}
	if err := c.await(ctx, time.Minute, c.admins, isReady); err != nil {
		return err
	}
	if err := c.destroyNodes(); err != nil {
		return err
	}
	for _, name := range []string{"snapshots", "packs", "log"} {
		if err := os.RemoveAll(c.bucket() + "/" + name); err != nil {
			return err
		}
	}
	newest, err := r.registry().Newest(ctx)
	if err != nil || newest.Phase != generation.Open {
		return cmp.Or(err, errors.New("the cluster has not registered"))
	}
	f, err := newest.Founding()
	if err != nil {
		return err
	}
	m, err := generateSnapshot(ctx, r.bucket, f, r.count)
	if err != nil {
		return err
	}
	return newest.Hibernate(ctx, m.Snapshot)
}

func (r *resumeRun) registry() generation.Registry {
	return generation.Registry{Name: resumeName, Bucket: func(context.Context) (*backup.Bucket, error) {
		return r.bucket, nil
	}}
}

// resume starts empty nodes, and reads keys that nobody has read yet from the first reply on.
func (r *resumeRun) resume(ctx context.Context) error {
	c, began := r.cluster, time.Now()
	if err := c.addNodes(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	var loading sync.WaitGroup
	defer loading.Wait()
	defer cancel()
	var loaded time.Duration
	var loadErr error
	loading.Go(func() {
		var logs []string
		for _, p := range c.procs {
			logs = append(logs, p.log)
		}
		loadErr = c.await(ctx, resumePatience, logs, func(_ context.Context, path string) bool {
			log, _ := os.ReadFile(path)
			return bytes.Contains(log, []byte(`"snapshot loaded"`))
		})
		loaded = time.Since(began)
	})
	l := r.load(r.count, smallValue)
	l.Targets, l.Conns, l.MustHit = l.Targets[:1], 1, true
	err := c.procs[0].await(ctx, resumePatience, func() bool {
		result, err := l.each(ctx, 1, 1, func(int) request { return request{} })
		return err == nil && result.Hits == 1
	})
	if err != nil {
		return err
	}
	replied := time.Since(began)
	r.note("first reply, s", replied.Seconds())
	cold, err := r.getWhileLoading(ctx, l)
	if err != nil {
		return err
	}
	r.note("cold gets a second", cold.OpsPerSecond)
	r.note("cold get, median, ms", cold.Get.P50/1e3)
	r.note("cold get, p99, ms", cold.Get.P99/1e3)
	r.recordErrors(sizeName(r.count)+": cold gets", cold.Errors(), cold.FirstFault)
	if loading.Wait(); loadErr != nil {
		return loadErr
	}
	r.note("fully loaded and serving, s", max(loaded, replied).Seconds())
	if cold.Errors() > 0 {
		return fmt.Errorf("%d cold gets failed", cold.Errors())
	}
	return c.await(ctx, time.Minute, c.admins, isReady)
}

// getWhileLoading reads different keys until the first node has half of its partitions. Later gets would mostly come
// from the disk, and be so many that they would hide the others.
func (r *resumeRun) getWhileLoading(ctx context.Context, l Load) (Result, error) {
	admin, err := r.adminClient()
	if err != nil {
		return Result{}, err
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	loading, cancel := context.WithTimeout(ctx, resumePatience)
	defer cancel()
	watcher.Go(func() {
		defer cancel()
		for ; loading.Err() == nil; time.Sleep(100 * time.Millisecond) {
			s, err := admin.Status(loading)
			if err == nil && (s.Loading == nil || 2*s.Loading.LoadedPartitions >= s.Loading.Partitions) {
				return
			}
		}
	})
	l.Conns = coldConns
	return l.eachWhile(ctx, r.count-1, 1, func(i int) request { return request{key: uint32(1 + i)} },
		func(i int) bool { return i < coldGets || loading.Err() == nil })
}

// hibernate stops all nodes while clients send as many requests as they can.
func (r *resumeRun) hibernate(ctx context.Context) error {
	c, l := r.cluster, r.load(r.count, smallValue)
	l.Duration, l.Warmup = r.window+time.Second, 0
	var clients sync.WaitGroup
	var result Result
	var loadErr error
	clients.Go(func() { result, loadErr = l.Run(ctx) })
	defer clients.Wait()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(r.window):
	}
	ctx, cancel := context.WithTimeout(ctx, resumePatience)
	defer cancel()
	began := time.Now()
	c.signal(syscall.SIGTERM)
	for resumable := false; ; time.Sleep(25 * time.Millisecond) {
		exited := !slices.ContainsFunc(c.procs, (*process).running)
		if !resumable {
			ground, err := r.registry().Ground(ctx)
			if resumable = err == nil && ground.Hibernated; resumable {
				r.note("SIGTERM to resumable, s", time.Since(began).Seconds())
			} else if exited {
				return errors.Join(fmt.Errorf("the nodes exited without hibernating:\n%s", tail(c.procs[0].log)), err)
			}
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("wait for the hibernation: %w", err)
		} else if exited {
			break
		}
	}
	r.note("SIGTERM to the last exit, s", time.Since(began).Seconds())
	if clients.Wait(); loadErr == nil {
		r.note("sets in the cycle", float64(result.Set.Count))
	}
	return loadErr
}

func (p *process) running() bool {
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

package main

import (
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
)

var hibernating = []string{"KAI_HIBERNATE=true", "KAI_CLUSTER=" + resumeName}

// resumeRun is one cycle of one build: a resume on empty nodes, a load, and a hibernation.
type resumeRun struct {
	scaleRun
	count  int
	bucket *backup.Bucket // the S3 server's directory, which is read and written without the delay
	server *system        // nil unless a proxy counts its traffic
}

func (r *resumeRun) note(name string, value float64) { r.record(sizeName(r.count)+": "+name, value) }

func (p resumePlan) measure(ctx context.Context, report reporter, count int) error {
	return p.withBucket(ctx, report, count, smallValue, func(r *resumeRun) error {
		before := r.snapshotBytes()
		if err := r.resume(ctx); err != nil {
			return err
		}
		if err := r.hibernate(ctx); err != nil {
			return err
		}
		r.note("snapshots before the cycle, MB", before/1e6)
		r.note("snapshots added by the cycle, MB", (r.snapshotBytes()-before)/1e6)
		r.note("log added by the cycle, MB", float64(dirSize(r.cluster.bucket()+"/log"))/1e6)
		return nil
	})
}

// withBucket calls use when a distant bucket holds a hibernated cluster with count values of a size.
func (p resumePlan) withBucket(
	ctx context.Context, report reporter, count, value int, use func(*resumeRun) error,
) error {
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
	r := &resumeRun{
		scaleRun: scaleRun{scalePlan: p.scalePlan, cluster: c, reporter: report},
		count:    count, bucket: &backup.Bucket{Bucket: dir},
	}
	if p.delay > 0 { // otherwise there is no proxy that counts
		r.server = server
	}
	if err := r.prepare(ctx, value); err != nil {
		return fmt.Errorf("prepare the bucket: %w", err)
	}
	return use(r)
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
	cycle := &resumeRun{scaleRun: *r, count: count, bucket: &backup.Bucket{Bucket: dir}}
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
func (r *resumeRun) prepare(ctx context.Context, value int) error {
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
	m, err := generateSnapshot(ctx, r.bucket, f, r.count, value)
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

package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"sync"
	"time"
)

const (
	// coldConns is the number of connections, with one get at a time on each.
	coldConns = 32
	// The gets are compared in a fixed window after the start. A mean over the whole load would favor a slow one.
	windowFrom, windowTo = 5 * time.Second, 15 * time.Second
)

// logged returns how many nodes have logged a message.
func (c *scaleCluster) logged(message string) (nodes int) {
	for _, p := range c.procs {
		if log, _ := os.ReadFile(p.log); bytes.Contains(log, []byte(`"`+message+`"`)) {
			nodes++
		}
	}
	return nodes
}

// resume starts empty nodes, and reads keys that nobody has read yet, from the first reply until all have loaded.
func (r *resumeRun) resume(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, resumePatience)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	_, bytesBefore, err := r.traffic(ctx)
	if err != nil {
		return err
	}
	c, began := r.cluster, time.Now()
	if err := c.addNodes(); err != nil {
		return err
	}
	var loaded time.Duration
	var bytesAfter float64
	var loadErr error
	ended := make(chan struct{})
	watcher.Go(func() {
		defer close(ended)
		allLoaded := func() bool { return c.logged("snapshot loaded") == len(c.procs) }
		loadErr = c.procs[0].await(ctx, resumePatience, allLoaded)
		if loaded = time.Since(began); loadErr == nil {
			_, bytesAfter, loadErr = r.traffic(ctx)
		}
	})
	l := r.load(r.count, smallValue)
	l.Targets, l.Conns, l.MustHit = l.Targets[:1], 1, true
	err = c.procs[0].await(ctx, resumePatience, func() bool {
		result, err := l.each(ctx, 1, 1, func(int) request { return request{} })
		return err == nil && result.Hits == 1
	})
	if err != nil {
		return err
	}
	replied := time.Since(began)
	r.note("first reply, s", replied.Seconds())
	if err := r.getWhileLoading(ctx, l, began, ended); err != nil {
		return err
	}
	if <-ended; loadErr != nil {
		return loadErr
	}
	r.note("fully loaded and serving, s", max(loaded, replied).Seconds())
	if r.server != nil {
		r.note("downloaded by a node, MB", (bytesAfter-bytesBefore)/float64(len(c.procs))/1e6)
	}
	return c.await(ctx, time.Minute, c.admins, isReady)
}

// traffic is system.packTraffic, or zero without a proxy.
func (r *resumeRun) traffic(ctx context.Context) (requests, bytes float64, err error) {
	if r.server == nil {
		return 0, 0, nil
	}
	return r.server.packTraffic(ctx)
}

// getWhileLoading sends gets until the window has passed and ended is closed.
func (r *resumeRun) getWhileLoading(ctx context.Context, l Load, began time.Time, ended <-chan struct{}) error {
	l.Conns, l.Gets, l.Warmup, l.Rate = coldConns, 100, 0, r.rate
	var failed uint64
	var first string
	run := func(d time.Duration) (Result, error) {
		l.Duration, l.Seed = d, l.Seed+1
		result, err := l.Run(ctx)
		failed, first = failed+result.Errors(), cmp.Or(first, result.FirstFault)
		return result, err
	}
	before, _, err := r.traffic(ctx)
	var gets, requests float64 // until a node has its local copy, or the window begins
	for err == nil && time.Since(began) < windowFrom {
		var result Result
		counts := r.cluster.logged("snapshot downloaded")+r.cluster.logged("snapshot loaded") == 0
		if result, err = run(min(time.Second/2, windowFrom-time.Since(began))); err == nil && counts {
			gets += float64(result.Hits)
			requests, _, err = r.traffic(ctx)
		}
	}
	if err != nil {
		return err
	}
	if gets > 0 && r.server != nil {
		r.note("bucket requests per early get", (requests-before)/gets)
	}
	window, err := run(windowTo - windowFrom)
	r.note("seconds 5 to 15: gets a second", window.OpsPerSecond)
	r.note("seconds 5 to 15: median, ms", window.Get.P50/1e3)
	r.note("seconds 5 to 15: p99, ms", window.Get.P99/1e3)
	for loading := true; loading && err == nil; {
		select {
		case <-ended:
			loading = false
		default:
			_, err = run(time.Second)
		}
	}
	r.recordErrors(sizeName(r.count)+": cold gets", failed, first)
	if err == nil && failed > 0 {
		err = fmt.Errorf("%d cold gets failed", failed)
	}
	return err
}

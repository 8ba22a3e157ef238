package main

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// bulkDepth is the number of sets that a connection of a bulk load sends before it reads their replies.
	bulkDepth = 64
	// bulkPatience is how long back-pressure may hold one pipeline.
	bulkPatience = 5 * time.Minute
)

// bulk stores the keys key(0) to key(count-1) once each, as fast as the targets allow. It does not retry.
func (l Load) bulk(ctx context.Context, count int, key func(int) int) (Result, error) {
	return l.each(ctx, count, bulkDepth, func(i int) request { return request{key: uint32(key(i)), set: true} })
}

// each sends the requests nth(0) to nth(count-1) once each, in pipelines of up to depth.
func (l Load) each(ctx context.Context, count, depth int, nth func(int) request) (Result, error) {
	clients, err := l.dial(ctx)
	if err != nil {
		return Result{}, err
	}
	depth = min(depth, (count+l.Conns-1)/l.Conns)
	w := newWindow(0, math.MaxInt64)
	var next atomic.Int64
	var wg sync.WaitGroup
	for _, c := range clients {
		wg.Go(func() {
			defer c.close()
			defer context.AfterFunc(ctx, c.close)()
			c.base = w.base
			for batch := []request(nil); ; batch = batch[:0] {
				from := int(next.Add(int64(depth))) - depth
				for i := from; i < min(from+depth, count); i++ {
					q := nth(i)
					q.due = time.Since(w.base)
					batch = append(batch, q)
				}
				if len(batch) == 0 {
					return
				}
				c.pipeline(w, batch)
			}
		})
	}
	wg.Wait()
	l.Duration, l.Warmup = time.Since(w.base), 0
	return merge(l, clients, 0), ctx.Err()
}

// pipeline sends a batch and counts its replies. After a broken connection every further request counts as broken.
func (c *client) pipeline(w window, batch []request) {
	err := c.nc.SetDeadline(time.Now().Add(bulkPatience))
	for i := 0; i < len(batch) && err == nil; i++ {
		if c.add(batch[i]); len(c.out) >= 256<<10 || i == len(batch)-1 {
			err = c.send()
		}
	}
	for _, q := range batch {
		o := broken
		if err == nil {
			o, err = c.reply(q)
		}
		c.count(w, q, o)
	}
	if err != nil {
		c.tally.note(err)
		c.close()
	}
}

// beside runs l, an open loop, for as long as work takes. It returns the latency of all gets and the number of errors.
func (l Load) beside(ctx context.Context, work func() error) (gets Latency, errors uint64, err error) {
	l.Duration, l.Warmup = 500*time.Millisecond, 0
	all := newTally()
	var done atomic.Bool
	var wg sync.WaitGroup
	wg.Go(func() {
		for ; !done.Load(); l.Seed++ {
			r, err := l.Run(ctx)
			if err != nil {
				errors++
				return
			}
			all.get.Merge(r.gets)
			errors += r.Errors()
		}
	})
	err = work()
	done.Store(true)
	wg.Wait()
	return summarize(all.get), errors, err
}

package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"
)

// sessionsResult is what was measured of one cluster.
type sessionsResult struct {
	sessionsCase
	rows map[sessionsRow]*sessionsWindow
}

// sessionsWindow is what was measured during one stretch of load.
type sessionsWindow struct {
	first, last sessionSample
	peak        float64                 // the most bytes that the volumes have held
	latencies   [sessionKinds][]float64 // sorted, by sessionStep
}

func (w *sessionsWindow) grown(c sessionCounter) float64 { return w.last.counts[c] - w.first.counts[c] }

func (w *sessionsWindow) perSecond(c sessionCounter) float64 {
	return w.grown(c) / w.last.at.Sub(w.first.at).Seconds()
}

// perSession returns by how much a counter has grown for each new session.
func (w *sessionsWindow) perSession(c sessionCounter) float64 {
	return w.grown(c) / w.grown(sessionsCreated)
}

// rate is the number of new sessions a second.
func (w *sessionsWindow) rate() float64 { return w.perSecond(sessionsCreated) }

func (w *sessionsWindow) cores() float64 { return w.perSecond(cpuMicroseconds) / 1e6 }

// liveKeys is the number of sessions that have not expired, at a rate of new ones.
func (c sessionsCase) liveKeys(rate float64) float64 { return float64(c.active) + rate*c.ttl.Seconds() }

// measureRows measures the latencies first, because a saturated cluster needs minutes to work off its backlog.
func (r *sessionsRun) measureRows(ctx context.Context) (err error) {
	r.progress("creating %s sessions", grouped(float64(r.active)))
	if err := r.load.fill(ctx); err != nil {
		return err
	}
	if len(r.plan.rates) > 0 {
		if err := r.rest(ctx); err != nil {
			return err
		}
	}
	for _, rate := range r.plan.rates {
		row := sessionsRow{depth: 1, rate: rate}
		if r.rows[row], err = r.observe(ctx, "measuring", row, r.plan.paced); err != nil {
			return err
		}
	}
	// Kai purges what has expired before its newest snapshot, so its first full purge takes an interval longer.
	warmUp, duration := r.ttl+snapshotInterval, r.plan.duration
	if isRival(r.system) {
		warmUp, duration = r.ttl+2*time.Second, duration/3
	}
	for i, depth := range r.depths {
		row := sessionsRow{depth: depth}
		if i == 0 {
			if _, err := r.observe(ctx, "warming up", row, cmp.Or(r.plan.warmUp, warmUp)); err != nil {
				return err
			}
		}
		if r.rows[row], err = r.observe(ctx, "measuring", row, duration); err != nil {
			return err
		}
	}
	return nil
}

// rest waits until continuous backup has had its turn, and then for a second in which the cluster is nearly idle.
func (r *sessionsRun) rest(ctx context.Context) error {
	const backupTurn, limit, idleCores, idleBytes = 5 * time.Second, time.Minute, 0.2, 1e6
	r.progress("coming to rest")
	var w sessionsWindow
	for began := time.Now(); time.Since(began) < limit; {
		now, err := r.sampleMachine()
		if err != nil {
			return err
		}
		w.first, w.last = w.last, now
		if w.first.at.Sub(began) > backupTurn && w.cores() < idleCores && w.perSecond(bytesWritten) < idleBytes {
			return nil
		}
		if !pause(ctx, time.Second) {
			return ctx.Err()
		}
	}
	return fmt.Errorf("the cluster has not come to rest within %v: it uses %.2f cores and writes %.1f MB/s",
		limit, w.cores(), w.perSecond(bytesWritten)/1e6)
}

// observe runs the load for a time. The last sample precedes the end of the load, whose stragglers thus do not count.
func (r *sessionsRun) observe(
	ctx context.Context, purpose string, row sessionsRow, d time.Duration,
) (w *sessionsWindow, err error) {
	r.progress("%s with %v, for %v", purpose, row, d.Round(time.Second))
	w = &sessionsWindow{}
	if w.first, err = r.sample(ctx); err != nil {
		return nil, err
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error)
	go func() {
		err := r.load.run(running, row)
		stop()
		ended <- err
	}()
	if err = r.watch(running, w, d); err == nil {
		w.last, err = r.sample(ctx)
	}
	stop()
	if err := cmp.Or(<-ended, err); err != nil {
		return nil, err
	}
	for kind := range w.latencies {
		for _, c := range r.load.clients {
			w.latencies[kind] = append(w.latencies[kind], c.latencies[kind]...)
		}
		slices.Sort(w.latencies[kind])
	}
	return w, nil
}

// watch notes the peak of the space and reports progress, until d has passed since the window's first sample.
func (r *sessionsRun) watch(ctx context.Context, w *sessionsWindow, d time.Duration) (err error) {
	const sampleEvery, reportEvery = 2 * time.Second, 15 * time.Second
	recent := sessionsWindow{first: w.first}
	for left := d; left > 0; {
		if !pause(ctx, min(left, sampleEvery)) {
			return ctx.Err()
		}
		if recent.last, err = r.sampleMachine(); err != nil {
			return err
		}
		w.peak, left = max(w.peak, recent.last.used), d-time.Since(w.first.at)
		if left <= 0 || time.Since(recent.first.at) > reportEvery {
			r.progress("  %.0f sessions/s, %.2f cores; the volumes hold %.0f MB, write %.1f and read %.1f MB/s",
				recent.rate(), recent.cores(), recent.last.used/1e6,
				recent.perSecond(bytesWritten)/1e6, recent.perSecond(bytesRead)/1e6)
			recent.first = recent.last
		}
	}
	return nil
}

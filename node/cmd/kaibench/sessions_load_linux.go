package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

type sessionStep uint8

const (
	writeSession sessionStep = iota
	readSession
	touchSession
	sessionKinds
)

// sessionSteps are the requests of one session. It expires after the last one.
var sessionSteps = [...]sessionStep{writeSession, readSession, touchSession, readSession, writeSession}

// inUseTTL is the expiry that a session has until its last step, so that it outlasts its use at any rate.
const inUseTTL = 24 * time.Hour

// stallAfter is the time after which a round trip counts as stalled.
const stallAfter = 500 * time.Millisecond

// session is what a client remembers of one.
type session struct {
	id [2]uint64
	// size is that of the value which a get must return. It is zero once a write has failed.
	size int
}

func (s *session) appendKey(dst []byte) []byte {
	return fmt.Appendf(dst, "sess:%016x%016x", s.id[0], s.id[1])
}

// sessionLoad is clients that create sessions, use them and let them expire.
type sessionLoad struct {
	ttl     time.Duration // that the last step sets
	active  int           // sessions that have further steps
	clients []*sessionClient

	created, failed, stalled atomic.Int64
	firstFailure             atomic.Pointer[error]
}

// sessionClient is one connection and its sessions.
type sessionClient struct {
	*client
	load *sessionLoad
	// waiting has, for each step, the sessions that come to it next, oldest first.
	waiting [len(sessionSteps)][]session
	// latencies are in microseconds, by sessionStep. Only requests at a fixed rate have one.
	latencies [sessionKinds][]float64
}

// dial spreads the clients over the targets.
func (l *sessionLoad) dial(ctx context.Context, targets []string, d dialect, conns int) error {
	clients, err := Load{Targets: targets, Conns: conns, Seed: rand.Uint64(), dialect: d}.dial(ctx)
	for _, c := range clients {
		l.clients = append(l.clients, &sessionClient{client: c, load: l})
	}
	return err
}

func (l *sessionLoad) close() {
	for _, c := range l.clients {
		c.close()
	}
}

// each calls do for all clients at once. The first error cancels the others' context.
func (l *sessionLoad) each(ctx context.Context, do func(ctx context.Context, i int, c *sessionClient) error) error {
	group, ctx := errgroup.WithContext(ctx)
	for i, c := range l.clients {
		group.Go(func() error { return do(ctx, i, c) })
	}
	return group.Wait()
}

// fill creates the sessions that are in use. Afterwards, one session ends for each new one.
func (l *sessionLoad) fill(ctx context.Context) error {
	const depth, last = 8, len(sessionSteps) - 1
	return l.each(ctx, func(ctx context.Context, _ int, c *sessionClient) (err error) {
		for turn := 0; err == nil && len(c.waiting[last]) < l.queueLength(); turn++ {
			err = cmp.Or(ctx.Err(), c.take(turn%last, depth))
		}
		return err
	})
}

// sessionsRow is a way to send requests.
type sessionsRow struct {
	depth int     // requests of one kind that a connection sends at once
	rate  float64 // new sessions a second, or 0 for as many as the servers take
}

func (w sessionsRow) String() string {
	if w.rate > 0 {
		return grouped(w.rate) + " sessions a second"
	}
	return fmt.Sprint(w.depth, " in flight on a connection")
}

// run sends requests until ctx ends.
func (l *sessionLoad) run(ctx context.Context, row sessionsRow) error {
	began := time.Now()
	return l.each(ctx, func(ctx context.Context, i int, c *sessionClient) (err error) {
		c.latencies = [sessionKinds][]float64{}
		if row.rate > 0 {
			return c.runPaced(ctx, row, began, i)
		}
		for turn := i; err == nil && ctx.Err() == nil; turn++ {
			err = c.take(turn%len(sessionSteps), row.depth)
		}
		return err
	})
}

// runPaced sends the share of client i at a fixed rate. A latency counts from when the request was due.
func (c *sessionClient) runPaced(ctx context.Context, row sessionsRow, began time.Time, i int) error {
	timer, err := newPreciseTimer()
	if err != nil {
		return err
	}
	defer timer.close()
	gap := time.Duration(float64(row.depth) / row.rate / float64(len(sessionSteps)) * float64(time.Second))
	for turn, due := i, began.Add(time.Duration(i)*gap); ; turn++ {
		if err := timer.wait(time.Until(due)); err != nil || ctx.Err() != nil {
			return err
		}
		step := turn % len(sessionSteps)
		if step == 0 || len(c.waiting[step]) > c.load.queueLength() {
			if err := c.take(step, row.depth); err != nil {
				return err
			}
			kind := sessionSteps[step]
			c.latencies[kind] = append(c.latencies[kind], float64(time.Since(due).Microseconds()))
		}
		due = due.Add(time.Duration(len(c.load.clients)) * gap)
	}
}

// queueLength is the number of a client's sessions that wait for each step but the first.
func (l *sessionLoad) queueLength() int { return l.active / len(l.clients) / (len(sessionSteps) - 1) }

// ready returns the sessions that take a step now. Each waits behind a fixed number of others, so the mix of requests
// is the same at any speed.
func (c *sessionClient) ready(step, depth int) []session {
	if step == 0 {
		batch := make([]session, depth)
		for i := range batch {
			batch[i] = session{id: [2]uint64{c.rng.Uint64(), c.rng.Uint64()}}
		}
		c.load.created.Add(int64(depth))
		return batch
	}
	queue := c.waiting[step]
	n := min(depth, max(0, len(queue)-c.load.queueLength()))
	c.waiting[step] = queue[n:]
	return queue[:n]
}

// take has the sessions that are ready take a step, in one round trip. An error ends the run: the connection has
// failed, a reply was wrong, or a write was not replicated.
func (c *sessionClient) take(step, depth int) error {
	batch, kind, ttl := c.ready(step, depth), sessionSteps[step], c.load.ttl
	if len(batch) == 0 {
		return nil
	}
	inUse := step+1 < len(sessionSteps)
	if inUse {
		ttl = inUseTTL
	}
	for i := range batch {
		c.addStep(kind, &batch[i], int(ttl.Seconds()))
	}
	if kind != readSession {
		c.addWait()
	}
	sent := time.Now()
	if err := errors.Join(c.nc.SetDeadline(sent.Add(time.Minute)), c.send()); err != nil {
		return err
	}
	for i := range batch {
		if err := c.finishStep(kind, &batch[i]); err != nil {
			return err
		}
	}
	if kind != readSession {
		if err := c.finishWait(sent); err != nil {
			return err
		}
	}
	if time.Since(sent) > stallAfter {
		c.load.stalled.Add(1)
	}
	if inUse {
		c.waiting[step+1] = append(c.waiting[step+1], batch...)
	}
	return nil
}

func (l *sessionLoad) fail(err error) {
	l.failed.Add(1)
	l.firstFailure.CompareAndSwap(nil, &err)
}

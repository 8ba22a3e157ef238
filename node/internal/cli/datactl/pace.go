package datactl

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/cluster/placement"
	"kai/node/record"
)

// Work is charged in the bytes of placement.Pacer, which starts at 32 MiB a second and keeps at least 4 MiB: 512
// deletions, or 65,536 listed keys.
const (
	deleteCost = 8 << 10
	listCost   = 64
	// chargeEvery is the work that is paid for at once. A job that is smaller is never paced.
	chargeEvery = deleteKeys * deleteCost
	slowestRate = 4 << 20
	fastestRate = 4 << 30
)

const (
	// probePause separates two probes, so that each decision of the pacer rests on about 50.
	probePause = 5 * time.Millisecond
	// idleProbing is how long the latency is measured before the work continues.
	idleProbing = 600 * time.Millisecond
)

// pacer throttles bulk work by the rule that paces partition moves. A client cannot see the latency of other clients,
// so it measures its own gets of absent keys, which reach the replicas of all partitions.
type pacer struct {
	conn   *conn
	prefix string
	// network is the round trip to the server, which the budget does not include.
	network time.Duration
	owed    int
	rate    *placement.Pacer // nil until the first charge
	cancel  context.CancelFunc
	running sync.WaitGroup
	probes  probes
}

// slowestPacer keeps the lowest rate, and uses no connection.
func (s Server) slowestPacer() *pacer {
	return &pacer{
		conn: s.unconnected(), cancel: func() {}, rate: placement.NewPacer(placement.PacerOptions{Most: slowestRate}),
	}
}

// newPacer fails with ErrDenied unless the user may read every key that starts with prefix. The caller must call stop.
func (s Server) newPacer(ctx context.Context, prefix string) (*pacer, error) {
	c, err := s.dial(ctx)
	if err != nil {
		return nil, err
	}
	p := &pacer{conn: c, prefix: prefix, network: math.MaxInt64, cancel: func() {}}
	err = c.retry(ctx, func() error {
		for range 3 {
			began := time.Now()
			if _, err := c.ask("version"); err != nil {
				return err
			}
			p.network = min(p.network, time.Since(began))
		}
		// Other failures are left to the listing, which reports them sooner than retries would.
		if err := p.probe(); !errors.As(err, new(*ReplyError)) {
			return err
		}
		return nil
	})
	if err != nil {
		c.close()
		return nil, fmt.Errorf("prefix %q: %w", prefix, err)
	}
	if s.allowance.scarce() {
		c.close()
		return s.slowestPacer(), nil
	}
	return p, nil
}

func (p *pacer) probe() error {
	key := p.prefix + rand.Text()
	_, err := p.conn.value([]byte(key[:min(len(key), record.MaxKey)]))
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// spend waits until work of the given cost may be done. It fails once ctx has ended.
func (p *pacer) spend(ctx context.Context, cost int) error {
	if p.owed += cost; p.owed < chargeEvery {
		return context.Cause(ctx)
	}
	if p.rate == nil {
		p.start(ctx)
		beat.Sleep(ctx, idleProbing)
	}
	p.rate.Spend(ctx, p.owed)
	p.owed = 0
	return context.Cause(ctx)
}

func (p *pacer) start(ctx context.Context) {
	ctx, p.cancel = context.WithCancel(ctx)
	p.rate = placement.NewPacer(placement.PacerOptions{
		Most: fastestRate, Least: slowestRate, Budget: p.conn.server.latencyBudget,
		Latency: func() (time.Duration, bool) { return max(p.probes.slowest()-p.network, time.Microsecond), true },
	})
	p.running.Go(func() { _ = p.rate.Run(ctx) }) // it ends only with ctx
	p.running.Go(func() {
		p.conn.close() // the next connection ends with ctx
		for ; ctx.Err() == nil; beat.Sleep(ctx, probePause) {
			// A probe that fails counts with the time of its retries. The work itself reports lasting failures.
			p.probes.time(func() { _ = p.conn.retry(ctx, p.probe) })
		}
	})
}

func (p *pacer) stop() {
	p.cancel()
	p.running.Wait()
	p.conn.close()
}

// probes times one request after another.
type probes struct {
	mu      sync.Mutex
	began   time.Time // of the request under way, or zero
	longest time.Duration
}

func (p *probes) time(request func()) {
	p.mu.Lock()
	p.began = time.Now()
	p.mu.Unlock()
	request()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.longest, p.began = max(p.longest, time.Since(p.began)), time.Time{}
}

// slowest returns the longest time of a request since the last call, including the one under way.
func (p *probes) slowest() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	longest := p.longest
	if p.longest = 0; !p.began.IsZero() {
		longest = max(longest, time.Since(p.began))
	}
	return longest
}

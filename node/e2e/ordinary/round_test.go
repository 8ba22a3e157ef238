//go:build linux

package ordinary

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

// margin is the time for which clients work before and after a condition.
const margin = 500 * time.Millisecond

// client is a worker that contributes to one row of the table.
type client struct {
	worker
	row *row
}

// startClients starts one system's workers. They serve every round of a condition, with new connections.
func startClients(t *testing.T, rows []*row) (clients []*client) {
	for _, r := range rows {
		for range r.habit.workers {
			c := &client{worker: worker{habit: r.habit}, row: r}
			t.Cleanup(c.stop)
			if err := c.start(); err != nil {
				t.Fatal(err)
			}
			clients = append(clients, c)
		}
	}
	return clients
}

// work makes requests until ctx ends. No key is named twice, so each one that it returns must be found afterwards.
func (c *client) work(ctx context.Context, addr string, id int) (count tally, written []string, _ error) {
	wait := rand.N(brief)
	if c.habit.name == crowd.name { // it works only while the node is saturated
		var leave context.CancelFunc
		ctx, leave = context.WithTimeout(ctx, margin+saturatedFor)
		defer leave()
		wait = margin + rand.N(crowdArrival)
	}
	for ; ; wait = c.habit.pause/2 + rand.N(c.habit.pause) {
		select {
		case <-ctx.Done():
			return count, written, nil
		case <-time.After(wait):
		}
		keys := make([]string, c.habit.writes)
		for i := range keys {
			keys[i] = fmt.Sprintf("k%d-%d-%03d", id, count.requests, i)
		}
		stored, err := c.request(addr, keys)
		if err != nil {
			return count, nil, fmt.Errorf("habit %s: %w", c.habit, err)
		}
		count.requests++
		if len(stored) < len(keys) {
			count.failed++
		}
		count.writes += len(stored)
		written = append(written, stored...)
	}
}

// measure imposes a condition on working clients, and then reads their writes back.
func (s *site) measure(cond condition, clients []*client) (map[*row]tally, error) {
	var (
		working sync.WaitGroup
		mu      sync.Mutex
		errs    []error
		counts  = map[*row]tally{}
		writers = map[string]*row{}
	)
	ctx, stop := context.WithCancel(s.T.Context())
	for id, c := range clients {
		working.Go(func() {
			count, written, err := c.work(ctx, s.address(c.row.route, c.habit.noreply), id)
			mu.Lock()
			defer mu.Unlock()
			errs = append(errs, err)
			counts[c.row] = sum(counts[c.row], count)
			for _, key := range written {
				writers[key] = c.row
			}
		})
	}
	time.Sleep(margin)
	imposed := cond.impose(s)
	time.Sleep(margin)
	stop()
	working.Wait()
	if err := errors.Join(append(errs, imposed)...); err != nil {
		return nil, err
	}
	lost, err := missing(slices.Collect(maps.Keys(writers)), func(keys []string) (map[string]string, error) {
		homes := make([]string, len(keys))
		for i, key := range keys {
			homes[i] = writers[key].habit.home(key)
		}
		stored, err := s.Nodes[len(s.Nodes)-1].ReadBack(slices.Compact(slices.Sorted(slices.Values(homes))))
		values := map[string]string{}
		for i, key := range keys {
			values[key] = stored[homes[i]]
		}
		return values, err
	})
	for _, key := range lost {
		r := writers[key]
		counts[r] = sum(counts[r], tally{lost: 1})
	}
	return counts, err
}

// playRound measures new servers of all systems at the same time, so that the machine disturbs them equally.
func playRound(
	t *testing.T, cond condition, binaries [systems]string, clients [systems][]*client, quota time.Duration,
) {
	var sites [systems]*site
	order := rand.Perm(systems) // no system always has the oldest servers
	for _, system := range order {
		initial := binaries[system]
		if cond.fromRelease {
			initial = binaries[release]
		}
		sites[system] = launchSite(t, initial, binaries[system])
		sites[system].quota = quota
	}
	for _, system := range order {
		sites[system].open()
	}
	var measuring sync.WaitGroup
	for _, system := range order {
		measuring.Go(func() {
			counts, err := sites[system].measure(cond, clients[system])
			if err != nil {
				t.Errorf("%s: %v", systemNames[system], err)
				return
			}
			for r, count := range counts {
				r.rounds[system] = append(r.rounds[system], count)
			}
		})
	}
	measuring.Wait()
}

package main

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// hotKeys is the number of counters that all connections share. Their keys follow those of the large and the small
// records, which are numbered in that order.
const hotKeys = 3

// preload stores the records. The large ones replace the first of the small ones.
func (p pathsPlan) preload(ctx context.Context, c *scaleCluster) error {
	for _, data := range []pathData{{p.large.records + p.small.records, p.small.value}, p.large} {
		l := defaultLoad()
		if l.Keys, l.ValueBytes = data.records, data.value; data == p.large {
			l.Conns = scaleNodes // more pipelines of large values would overload the nodes
		}
		if err := (&plan{load: l}).fill(ctx, &c.system); err != nil {
			return err
		}
	}
	c.settle(ctx)
	return nil
}

// requests measures one turn of a row on a cluster.
func (p pathsPlan) requests(ctx context.Context, c *scaleCluster, row pathRow, round int) (pathTurn, error) {
	l, first := defaultLoad(), p.large.records
	l.Gets, l.Keys, l.ValueBytes, l.Seed = row.gets, p.small.records, p.small.value, uint64(round)
	switch {
	case row.hot:
		l.Keys, l.ValueBytes, first = hotKeys, 0, p.large.records+p.small.records
	case strings.HasSuffix(row.name, large):
		l.Keys, l.ValueBytes, first = p.large.records, p.large.value, 0
	}
	if row.name == "set"+large {
		defer c.settle(ctx) // its compactions would slow the next turn
	}
	for n, target := range c.targets {
		if target = row.scheme + target; row.scheme == unixScheme {
			target = c.socket(n)
		}
		l.Targets = append(l.Targets, target)
	}
	var clients []*pathClient
	for _, plain := range l.clients() {
		var err error
		if path, ok := strings.CutPrefix(plain.target, unixScheme); ok {
			plain.nc, err = net.DialTimeout("unix", path, grace)
		} else {
			err = plain.connect(ctx)
		}
		if err != nil {
			return pathTurn{}, err
		}
		defer plain.close()
		clients = append(clients, &pathClient{client: plain, first: uint32(first)})
	}
	return row.turn(ctx, &c.system, clients, p.duration)
}

// turn repeats the row's step on every connection for a time. Hot keys must have grown by the acknowledged updates.
func (row pathRow) turn(ctx context.Context, s *system, clients []*pathClient, d time.Duration) (pathTurn, error) {
	for _, c := range clients {
		_ = c.nc.SetDeadline(time.Now().Add(d + 2*grace)) // fails only if the requests do too
	}
	if row.hot {
		if err := clients[0].resetCounters(); err != nil {
			return pathTurn{}, err
		}
	}
	var ops atomic.Int64
	group, running := errgroup.WithContext(ctx)
	servers, client, began := s.cpu(), ownCPU(), time.Now()
	for _, c := range clients {
		group.Go(func() error {
			for more := true; more; more = time.Since(began) < d && running.Err() == nil {
				n, err := row.step(c)
				if err != nil {
					return fmt.Errorf("%s: %w", c.target, err)
				}
				ops.Add(int64(n))
			}
			return nil
		})
	}
	err := group.Wait()
	turn := pathTurn{ops.Load(), clients[0].value, time.Since(began), s.cpu() - servers, ownCPU() - client}
	if err == nil && row.hot {
		err = clients[0].checkCounters(turn.ops)
	}
	return turn, err
}

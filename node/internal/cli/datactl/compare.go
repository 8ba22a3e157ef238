package datactl

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/cli/moveplan"
)

const (
	// maxSuspects bounds the keys that wait for a second look, and so the memory of a comparison to about 64 MiB.
	maxSuspects = 8192
	// settleTime is how long a key must differ without changing. Until then, a write may be on its way to the cluster.
	settleTime = time.Second
	// watchTime is how long a key that keeps changing is watched for a match, and watchPause the time between looks.
	watchTime  = 5 * time.Second
	watchPause = 5 * time.Millisecond
)

// Difference is a key in which a cluster differs from memcached.
type Difference struct {
	Key  []byte
	Kind Kind
	// Source is the server that has a Misplaced key.
	Source string
	// Repaired means that the key matched after the proxy had been asked to copy it.
	Repaired bool
}

// CompareOptions are the options of Compare.
type CompareOptions struct {
	// Proxy, if not nil, is the proxy of docs/moving-in.md. It is asked to copy each key that differs.
	Proxy *Server
	// MaxExtraPercent is the share of the cluster's keys that a repair may delete.
	MaxExtraPercent int
	// Found is told of each difference. Its error ends the comparison.
	Found func(Difference) error
	// Progress is told the current step, and how many keys that has handled.
	Progress func(step string, keys int64)
}

// Compared counts the keys of a comparison.
type Compared struct {
	Keys int64 `json:"compared"`
	// Different does not include the repaired keys.
	Different int64 `json:"different"`
	Repaired  int64 `json:"repaired"`
}

type comparison struct {
	CompareOptions
	sources       []*conn
	target, proxy *conn
	suspects      []*suspect
	counts        Compared
	// held is the number of the cluster's keys before a repair, and deletions how many the repair has found extra.
	held, deletions int64
	// skipEvicted makes a key match as soon as memcached lacks it.
	skipEvicted bool
	// narrow, if not nil, selects the differences that count.
	narrow func(context.Context, []*suspect) ([]*suspect, error)
}

// Compare finds the keys in which the cluster s differs from the memcached servers, which together hold one set of
// keys. It covers every key that is not written meanwhile. After an error, the counts say how far it got.
//
// It sends only reads, also to the proxy. A repair is therefore the proxy's ordinary copy, which undoes no later write,
// and it does nothing once the proxy has stopped using memcached.
func (s Server) Compare(ctx context.Context, sources []Server, o CompareOptions) (Compared, error) {
	c := &comparison{CompareOptions: o}
	defer c.disconnect()
	if err := c.greet(ctx, s, sources); err != nil {
		return c.counts, err
	}
	stage, err := c.admit(ctx)
	if err == nil && c.proxy != nil {
		err = c.limitExtra(ctx)
	}
	switch {
	case err != nil:
	case stage == moveplan.Switched:
		err = c.compareRetained(ctx)
	default:
		err = c.compareAll(ctx)
	}
	return c.counts, err
}

func (c *comparison) compareSources(ctx context.Context) error {
	for _, source := range c.sources {
		if err := c.walk(ctx, source.server, c.inspect); err != nil {
			return err
		}
	}
	return nil
}

// compareRetained compares the keys that memcached still has. While Kai is in charge, it rightly keeps what memcached
// evicts, also between the listing of a key and its comparison.
func (c *comparison) compareRetained(ctx context.Context) error {
	c.skipEvicted = true
	defer func() { c.skipEvicted = false }()
	return c.compareSources(ctx)
}

func (c *comparison) compareAll(ctx context.Context) error {
	if err := c.compareSources(ctx); err != nil {
		return err
	}
	return c.walk(ctx, c.target.server, c.inspectExtra)
}

func (s Server) greetKai(ctx context.Context) (Server, error) {
	s, err := s.Greet(ctx)
	if err == nil && !s.isKai {
		err = fmt.Errorf("%s is not a Kai node; give --server the address of a node or its load balancer", s.Addr)
	}
	return s, err
}

// greet refuses servers with which a comparison would find nothing, such as a cluster and itself.
func (c *comparison) greet(ctx context.Context, target Server, sources []Server) error {
	for _, source := range sources {
		source, err := source.Greet(ctx)
		if err != nil {
			return err
		}
		if !source.isMemcached() {
			return fmt.Errorf("%s is not a memcached server; give --from-memcached the address of each server, "+
				"not that of a proxy or of Kai", source.Addr)
		}
		c.sources = append(c.sources, source.unconnected())
	}
	target, err := target.greetKai(ctx)
	if err != nil {
		return err
	}
	c.target = target.unconnected()
	if c.Proxy == nil {
		return nil
	}
	proxy, err := c.Proxy.Greet(ctx)
	if err != nil {
		return err
	}
	if !proxy.isProxy {
		return fmt.Errorf("%s is not memcached's proxy; give the address that clients use during the move", proxy.Addr)
	}
	c.proxy = proxy.unconnected()
	return nil
}

// disconnect closes all connections. Each opens again when it is used.
func (c *comparison) disconnect() {
	for _, conn := range append([]*conn{c.target, c.proxy}, c.sources...) {
		if conn != nil {
			conn.close()
		}
	}
}

// walk passes the keys of a server to inspect, and resolves the suspects. The listing is read to its end first.
func (c *comparison) walk(ctx context.Context, s Server, inspect func(context.Context, [][]byte) error) error {
	c.disconnect() // the user may have only one connection
	s.exactListing = true
	var total, done int64
	list := func(yield func(listed) error) error {
		return s.stream(ctx, "", func(l listed) error {
			if isMoveKey(l.key) {
				return nil
			}
			total++
			if !s.isMemcached() { // memcached must not wait for a terminal; see list
				c.Progress("listing "+s.Addr, total)
			}
			return yield(l)
		})
	}
	var keys [][]byte
	err := spool(list, func(l listed) error {
		done++
		if keys = append(keys, l.key); len(keys) < pipelineKeys && done < total {
			return nil
		}
		if err := inspect(ctx, keys); err != nil {
			return err
		}
		keys = nil
		c.Progress("comparing "+s.Addr, done)
		if len(c.suspects) < maxSuspects {
			return nil
		}
		return c.resolve(ctx)
	})
	if err != nil {
		return err
	}
	return c.resolve(ctx)
}

// inspect compares keys once, and keeps those that do not match as suspects.
func (c *comparison) inspect(ctx context.Context, keys [][]byte) error {
	suspects := make([]*suspect, len(keys))
	for i, key := range keys {
		suspects[i] = &suspect{key: key}
	}
	suspects, err := c.look(ctx, suspects)
	if err != nil {
		return err
	}
	c.suspects = append(c.suspects, suspects...)
	c.counts.Keys += int64(len(keys))
	return nil
}

// inspectExtra inspects those of the cluster's keys that no source has. The others have been compared already.
func (c *comparison) inspectExtra(ctx context.Context, keys [][]byte) error {
	extra, err := c.absentFromSources(ctx, keys)
	if err != nil {
		return err
	}
	return c.inspect(ctx, extra)
}

func (c *comparison) absentFromSources(ctx context.Context, keys [][]byte) (absent [][]byte, err error) {
	originals, err := c.readSources(ctx, keys, false)
	for i, o := range originals {
		if !o.exists() {
			absent = append(absent, keys[i])
		}
	}
	return absent, err
}

func (c *comparison) readSources(ctx context.Context, keys [][]byte, withValues bool) ([]original, error) {
	originals := make([]original, len(keys))
	for n, source := range c.sources {
		states, err := source.observe(ctx, keys, withValues)
		if err != nil {
			return nil, err
		}
		for i, s := range states {
			originals[i].add(n, s)
		}
	}
	return originals, nil
}

// look reads the suspects from both sides, and returns those that still do not match.
func (c *comparison) look(ctx context.Context, suspects []*suspect) (left []*suspect, err error) {
	for chunk := range slices.Chunk(suspects, pipelineKeys) {
		keys := keysOf(chunk)
		originals, err := c.readSources(ctx, keys, true)
		if err != nil {
			return nil, err
		}
		copies, err := c.target.observe(ctx, keys, true)
		if err != nil {
			return nil, err
		}
		for i, s := range chunk {
			if c.skipEvicted && !originals[i].exists() {
				continue
			}
			if !s.matches(originals[i], copies[i]) {
				left = append(left, s)
			}
		}
	}
	return left, nil
}

// settle tells differences from writes in flight. It returns the suspects that never matched, each with its kind.
func (c *comparison) settle(ctx context.Context, suspects []*suspect) (different []*suspect, err error) {
	if len(suspects) > 0 {
		beat.Sleep(ctx, settleTime)
	}
	for end := time.Now().Add(watchTime); len(suspects) > 0; beat.Sleep(ctx, watchPause) {
		began := time.Now()
		if suspects, err = c.look(ctx, suspects); err != nil {
			return nil, err
		}
		suspects = slices.DeleteFunc(suspects, func(s *suspect) bool {
			switch {
			case began.Sub(s.changed) >= settleTime:
			case began.After(end):
				s.kind = Changing
			default:
				return false
			}
			different = append(different, s)
			return true
		})
	}
	return different, nil
}

// resolve reports the suspects that differ, after their repair if there is a proxy.
func (c *comparison) resolve(ctx context.Context) error {
	different, err := c.settle(ctx, c.suspects)
	if err == nil && c.narrow != nil {
		different, err = c.narrow(ctx, different)
	}
	if err != nil {
		return err
	}
	c.suspects = nil
	repaired := map[string]bool{}
	if c.proxy != nil {
		if err := c.limitDeletions(different); err != nil {
			return err
		}
		if repaired, err = c.repair(ctx, keysOf(different)); err != nil {
			return err
		}
	}
	for _, s := range different {
		d := Difference{Key: s.key, Kind: s.kind, Repaired: repaired[string(s.key)]}
		if d.Repaired {
			c.counts.Repaired++
		} else {
			c.counts.Different++
		}
		if err := c.Found(d); err != nil {
			return err
		}
	}
	return nil
}

func keysOf(suspects []*suspect) [][]byte {
	keys := make([][]byte, len(suspects))
	for i, s := range suspects {
		keys[i] = s.key
	}
	return keys
}

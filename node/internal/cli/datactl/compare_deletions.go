package datactl

import (
	"context"
	"fmt"
)

const (
	// DefaultMaxExtraPercent is the share of the cluster's keys that memcached may plausibly lack.
	DefaultMaxExtraPercent = 10
	// fewKeys is a number of extra keys that is plausible in a cluster of any size.
	fewKeys = 20
)

// limitExtra fails if the sources lack an implausible share of the cluster's keys.
func (c *comparison) limitExtra(ctx context.Context) error {
	if c.MaxExtraPercent >= 100 {
		return nil
	}
	var extra int64
	c.held = 0
	err := c.walk(ctx, c.target.server, func(ctx context.Context, keys [][]byte) error {
		c.held += int64(len(keys))
		keys, err := c.absentFromSources(ctx, keys)
		if err != nil {
			return err
		}
		copies, err := c.target.observe(ctx, keys, false) // a key may have expired or been deleted since the listing
		for _, copied := range copies {
			if differenceOf(state{}, copied) == Extra {
				extra++
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.plausible(extra)
}

// limitDeletions applies the same limit during the repair, because a source may restart after limitExtra.
func (c *comparison) limitDeletions(different []*suspect) error {
	for _, s := range different {
		if s.kind == Extra {
			c.deletions++
		}
	}
	return c.plausible(c.deletions)
}

func (c *comparison) plausible(extra int64) error {
	if c.MaxExtraPercent >= 100 || extra <= max(fewKeys, c.held*int64(c.MaxExtraPercent)/100) {
		return nil
	}
	return fmt.Errorf("stopped, because memcached lacks %d of Kai's %d keys, which would be lost: a server has "+
		"restarted, has evicted them or is not named, or the cluster holds other data; if no application needs "+
		"these keys, raise --max-extra-percent from %d", extra, c.held, c.MaxExtraPercent)
}

//go:build mutants

package membership

import "time"

// SkipGathering lets the first empty node resume a hibernated cluster alone. It exists only for simulations.
func (o *Options) SkipGathering() { o.without |= ruleGather }

// SlowGossip multiplies the intervals of gossip. It exists only for simulations.
func (o *Options) SlowGossip(factor int) { o.slowdown = time.Duration(factor) }

package history

import "slices"

// Leeway counts the commands for which Check accepts more than one result, beside all commands of their kind.
type Leeway struct {
	// AnyExpiry counts the values with a TTL whose expiry wrong clocks have left open in at least one direction.
	AnyExpiry, Expiring     int
	UnknownFlushes, Flushes int
	// DroppedFlushes counts the acknowledged delayed flushes that a recovery may have dropped.
	DroppedFlushes, DelayedFlushes int
}

// Leeway reports how much of the history Check cannot judge exactly.
func (h *History) Leeway() (l Leeway) {
	h.mu.Lock()
	defer h.mu.Unlock()
	count := func(part, all *int, open bool) {
		*all++
		if open {
			*part++
		}
	}
	for _, ops := range h.keys {
		for _, op := range ops {
			if op.Kind != Set || op.TTL == 0 {
				continue
			}
			overlaps := func(s ClockStep) bool { return op.Call <= s.Until && op.Call+op.TTL >= s.From }
			count(&l.AnyExpiry, &l.Expiring, slices.ContainsFunc(h.steps, overlaps))
		}
	}
	for _, f := range h.flushes {
		count(&l.UnknownFlushes, &l.Flushes, f.Return == Never)
		if f.Delay > 0 && f.Return != Never {
			count(&l.DroppedFlushes, &l.DelayedFlushes, h.undone(f.Call, f.Return+f.Delay+h.Skew+rounding))
		}
	}
	return l
}

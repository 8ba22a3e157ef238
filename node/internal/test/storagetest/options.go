package storagetest

import (
	"cmp"
	"log/slog"
	"time"

	"kai/node/internal/storage/store"
)

// Open opens a real store that belongs to no member. It has peers and no latency budget, and may have no logger.
func Open(o store.Options) (*store.Store, error) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.BatchBegin, o.BatchEnd = func() {}, func() {}
	o.Alone, o.Pace = func() bool { return false }, func(int) time.Duration { return 0 }
	return store.Open(o)
}

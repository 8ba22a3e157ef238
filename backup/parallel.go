package backup

import (
	"context"
	"sync"
	"sync/atomic"
)

const (
	// readers is how many packs, manifests or groups of partitions are read at once.
	readers = 8
	// smallRequests is how many requests for small objects are made at once.
	smallRequests = 32
)

// together calls the functions at once, and returns when all have.
func together(functions ...func()) {
	var wait sync.WaitGroup
	for _, f := range functions {
		wait.Go(f)
	}
	wait.Wait()
}

// sideBySide is inParallel with readers calls at a time.
func sideBySide(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	return inParallel(ctx, readers, n, f)
}

// inParallel calls f with each number below n, at most limit at a time, until one call fails. It returns that error
// once all calls have ended.
func inParallel(ctx context.Context, limit, n int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var wait sync.WaitGroup
	for range min(limit, n) {
		wait.Go(func() {
			for ctx.Err() == nil {
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				if err := f(ctx, i); err != nil {
					cancel(err) // the first counts
				}
			}
		})
	}
	wait.Wait()
	return context.Cause(ctx)
}

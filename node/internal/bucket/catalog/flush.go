package catalog

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
	"kai/node/record"
)

const (
	// flushWait is how long FlushFinder.Latest waits, within the half minute of a recovery request.
	flushWait = 8 * time.Second
	// flushListTimeout bounds the listing of snapshots. A bucket that does not answer must not prevent a recovery.
	flushListTimeout = 7 * time.Second
	// flushReadTimeout bounds a whole search, and flushMemory is how long its result is used.
	flushReadTimeout = 2 * time.Minute
	flushMemory      = 5 * time.Minute
)

var errStillReading = errors.New("this node is still reading the backup to find the latest flush_all, " +
	"which takes two minutes at most; run the command again")

// FlushFinder reads a cluster's flush register from the bucket, for a recovery. A long log can take longer than a
// request, so the search continues in the background.
type FlushFinder struct {
	bucket   func(context.Context) (*backup.Bucket, error)
	cluster  string
	logger   *slog.Logger
	requests chan chan<- record.Cutoff
}

// NewFlushFinder returns a finder that answers while Run runs. It never closes the bucket.
func NewFlushFinder(
	bucket func(context.Context) (*backup.Bucket, error), cluster string, logger *slog.Logger,
) *FlushFinder {
	return &FlushFinder{bucket, cluster, logger, make(chan chan<- record.Cutoff)}
}

// Latest returns the register at the latest point of the backup, or zero if the bucket cannot supply it.
func (f *FlushFinder) Latest(ctx context.Context) (record.Cutoff, error) {
	ctx, cancel := context.WithTimeout(ctx, flushWait)
	defer cancel()
	found := make(chan record.Cutoff, 1)
	select {
	case f.requests <- found:
	case <-ctx.Done():
	}
	select {
	case cutoff := <-found:
		return cutoff, nil
	case <-ctx.Done():
		return record.Cutoff{}, errStillReading
	}
}

// Run serves Latest until ctx ends. It always returns nil.
func (f *FlushFinder) Run(ctx context.Context) error {
	var cutoff record.Cutoff
	var kept time.Time // when a search ended whose caller had given up
	for {
		select {
		case <-ctx.Done():
			return nil
		case found := <-f.requests:
			if kept.IsZero() || time.Since(kept) > flushMemory {
				began := time.Now()
				if cutoff, kept = f.search(ctx), (time.Time{}); time.Since(began) > flushListTimeout {
					kept = time.Now()
				}
			}
			found <- cutoff
		}
	}
}

func (f *FlushFinder) search(ctx context.Context) record.Cutoff {
	ctx, cancel := context.WithTimeout(ctx, flushReadTimeout)
	defer cancel()
	cutoff, err := f.read(ctx)
	if err != nil {
		f.logger.Warn("cannot read the latest flush_all from the backup; the recovery keeps values that only the lost "+
			"nodes knew to be flushed", "error", err)
	}
	return cutoff
}

func (f *FlushFinder) read(ctx context.Context) (none record.Cutoff, err error) {
	listing, cancel := context.WithTimeout(ctx, flushListTimeout)
	defer cancel()
	b, err := f.bucket(listing)
	if err != nil {
		return none, err
	}
	all, err := backup.List(listing, b)
	if err != nil {
		return none, err
	}
	// The log leads past a damaged snapshot too, and an old register is better than none.
	s, err := backup.LatestSources(ctx, b, all, f.cluster)
	if s.Base == nil || err != nil && !backup.IsDamage(err) {
		return none, err
	}
	point, err := continuous.Open(ctx, b, continuous.Target{Base: s.Base, Cluster: f.cluster}, nil)
	if err != nil {
		return none, err
	}
	return point.FlushRegister(ctx)
}

package archive

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/console"
)

// problem identifies an activity whose last failure is reported until it succeeds. Status shows the first one.
type problem int

const (
	pollProblem problem = iota
	snapshotProblem
	answerProblem
	lossProblem
	registryProblem
	pruneProblem
	ownerProblem
	drillProblem
	problemKinds
)

// counters count since the node started.
type counters struct {
	snapshots, failures, bytes, puts, partitions, leaves, unchanged, scrubbed, damaged atomic.Uint64
	downloaded                                                                         atomic.Int64
}

func (c *counters) add(done backup.Done) {
	c.bytes.Add(uint64(done.Bytes))
	c.puts.Add(uint64(done.Puts))
	c.partitions.Add(uint64(done.Partitions))
	c.leaves.Add(uint64(done.Leaves))
	c.unchanged.Add(uint64(done.Unchanged))
	c.scrubbed.Add(uint64(done.Scrubbed))
	c.damaged.Add(uint64(done.Damaged))
}

func (a *Archiver) setProblem(p problem, text string) (changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	changed, a.problems[p] = a.problems[p] != text, text
	return changed
}

// report records the outcome of an activity. It counts every failure and logs one a minute.
func (a *Archiver) report(ctx context.Context, p problem, err error) {
	switch {
	case err == nil:
		a.setProblem(p, "")
	case ctx.Err() == nil && !a.o.Ended():
		a.setProblem(p, err.Error())
		a.counters.failures.Add(1)
		a.warnings[p].Do(func() { a.o.Logger.Warn("a backup operation failed", "bucket", a.o.URL, "error", err) })
		if a.o.Reopen != nil {
			a.o.Reopen()
		}
	}
}

// Newest returns the cut of the newest complete snapshot, or the zero time if there is none or it is damaged.
func (a *Archiver) Newest() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.newest
}

// NewestName returns the name of the snapshot whose cut Newest returns, or "".
func (a *Archiver) NewestName() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.newestName
}

// Status describes the node's backups. It returns nil for a nil Archiver, which stands for a node without a bucket.
func (a *Archiver) Status() *console.Backup {
	if a == nil {
		return nil
	}
	s := &console.Backup{URL: a.o.URL, Failures: a.counters.failures.Load(), Drill: a.drill.Load(), Key: a.WriteKey()}
	if newest := a.Newest().UTC().Truncate(time.Second); !newest.IsZero() {
		s.Newest = &newest
	} else {
		s.Inherited = a.inherited.Load()
	}
	mismatch := a.mismatch()
	a.mu.Lock()
	defer a.mu.Unlock()
	s.LastError = cmp.Or(cmp.Or(a.problems[:]...), mismatch)
	return s
}

// Measure emits the counters and the age of the newest snapshot. A nil Archiver emits nothing.
func (a *Archiver) Measure(emit func(name string, v uint64)) {
	if a == nil {
		return
	}
	if newest := a.Newest(); !newest.IsZero() {
		emit("backup_age_seconds", uint64(max(0, a.o.Wall().Unix()-newest.Unix())))
	}
	a.measureDrill(emit)
	c := &a.counters
	emit("backup_snapshots", c.snapshots.Load())
	emit("backup_failures", c.failures.Load())
	emit("backup_bytes", c.bytes.Load())
	emit("backup_downloaded_bytes", uint64(c.downloaded.Load()))
	emit("backup_puts", c.puts.Load())
	emit("backup_partitions", c.partitions.Load())
	emit("backup_leaves", c.leaves.Load())
	emit("backup_unchanged_leaves", c.unchanged.Load())
	emit("backup_scrubbed_bytes", c.scrubbed.Load())
	emit("backup_damaged_packs", c.damaged.Load())
}

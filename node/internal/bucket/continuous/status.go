package continuous

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"kai/node/console"
)

// report records the outcome of a round.
func (l *Log) report(ctx context.Context, err error) { l.reportAs(ctx, &l.problem, err) }

// reportAs records an outcome in a field that mu guards. It counts every failure and logs one a minute.
func (l *Log) reportAs(ctx context.Context, field *string, err error) {
	if ctx.Err() != nil {
		return
	}
	problem := ""
	if err != nil {
		problem = "continuous backup: " + err.Error()
		l.counters.failures.Add(1)
		l.warning.Do(func() { l.o.Logger.Warn("continuous backup is falling behind", "error", err) })
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	*field = problem
}

// oldest returns the time up to which this node's bucket has the log of every partition, or 0 if that is unknown.
func (l *Log) oldest() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	oldest := int64(math.MaxInt64)
	for _, v := range l.verified {
		oldest = min(oldest, v.mark.Point)
	}
	return oldest
}

// Reached is like RecoveryPoint, but also counts what other nodes have uploaded to any bucket.
func (l *Log) Reached() time.Time {
	base := l.base()
	if base.IsZero() {
		return base
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	oldest := slices.MinFunc(l.marks, func(a, b mark) int { return cmp.Compare(a.Point, b.Point) })
	return later(base, time.Unix(0, oldest.Point))
}

// RecoveryPoint returns a time such that the bucket holds every write of the cluster that was acknowledged before
// it. It is zero while the bucket has no usable snapshot.
func (l *Log) RecoveryPoint() time.Time {
	base := l.base()
	if base.IsZero() {
		return base
	}
	return time.Unix(0, max(base.UnixNano(), l.oldest())).UTC()
}

// LimitPurge raises a purge age (see archive.Horizon.PurgeAge), so that a tombstone stays until the log has passed
// it. A restore to a time before the next snapshot would otherwise miss the deletion. A nil Log changes nothing.
func (l *Log) LimitPurge(age time.Duration) time.Duration {
	if l == nil || age <= 0 {
		return age
	}
	oldest := l.oldest()
	if oldest == 0 {
		return -1
	}
	return max(age, l.o.Wall().Sub(time.Unix(0, oldest))+l.o.Margin)
}

// Describe adds to a node's backup status, unless l is nil.
func (l *Log) Describe(s *console.Backup) *console.Backup {
	if l == nil {
		return s
	}
	s.ContinuousSeconds = l.o.Interval.Seconds()
	if point := l.RecoveryPoint(); !point.IsZero() {
		s.RecoveryPoint = &point
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, problem := range []string{l.problem, l.gap} {
		if problem != "" && s.LastError != "" {
			s.LastError += "; "
		}
		s.LastError += problem
	}
	s.Failures += l.counters.failures.Load()
	return s
}

// Measure emits the counters and the age of the recovery point, unless l is nil.
func (l *Log) Measure(emit func(name string, v uint64)) {
	if l == nil {
		return
	}
	if point := l.RecoveryPoint(); !point.IsZero() {
		emit("backup_recovery_point_age_seconds", uint64(max(0, math.Ceil(l.o.Wall().Sub(point).Seconds()))))
	}
	emit("backup_continuous_interval_seconds", uint64(math.Ceil(l.o.Interval.Seconds())))
	emit("backup_log_objects", l.counters.objects.Load())
	emit("backup_log_bytes", l.counters.bytes.Load())
	emit("backup_log_records", l.counters.records.Load())
	emit("backup_log_scans", l.counters.scans.Load())
	emit("backup_log_failures", l.counters.failures.Load())
	emit("backup_log_overflows", l.o.Journal.overflows.Load())
	emit("backup_journal_bytes", uint64(l.o.Journal.used.Load()))
}

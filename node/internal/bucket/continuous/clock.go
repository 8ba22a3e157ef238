package continuous

import (
	"cmp"
	"slices"
	"time"

	"kai/backup"
)

// The log's times never go back, so they are not what the clocks showed once those have stepped. The latest point does
// not depend on that, but a restore to a time does. Two witnesses tell it which times to refuse: the writers, which see
// the steps, and the bucket's clock, which also sees clocks that are wrong from the start.

// maxAhead is how far an object's time may be ahead of the bucket's clock, which shows whole seconds.
const maxAhead = 11 * time.Second

// awaitsJump reports whether the log's time is about to jump ahead, to the clocks or to the base's cut. No round runs
// until then. Readers ignore states that were read before their base's cut, and a node that jumps first may set one.
func (l *Log) awaitsJump(base time.Time) bool {
	now, clock := l.o.Wall(), l.o.Clock()
	if clock.Sub(now) <= l.o.Skew && base.Sub(now) <= backup.LogOverlap/2 {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.doubt.last.IsZero() { // otherwise the node has just started, and the log has no time of this run yet
		l.doubt.observe(now, clock, l.o.Skew)
	}
	return true
}

// doubt is a writer's record of the log's times that are not the clocks'.
type doubt struct {
	period backup.Period // zero, or yet to be uploaded; without an end while it continues
	// last is the log's time at the previous observation, and seen the monotonic clock's.
	last, seen time.Time
}

// observe notes the two times. A round calls it when it has succeeded.
func (d *doubt) observe(log, clock time.Time, bound time.Duration) {
	log = log.Round(0)
	if d.last.IsZero() {
		d.last, d.seen = log, time.Now()
	}
	differs := log.Sub(clock).Abs() > bound
	if differs || continues(d.period) || log.Sub(d.last)-time.Since(d.seen) > bound {
		d.period = backup.Period{From: cmp.Or(d.period.From, d.last.UTC())}
		if !differs {
			d.period.To = log.UTC()
		}
	}
	d.last, d.seen = log, time.Now()
}

func continues(p backup.Period) bool { return !p.From.IsZero() && p.To.IsZero() }

// uploaded forgets a period that has ended once the bucket has it.
func (d *doubt) uploaded(period backup.Period) {
	if !continues(period) && d.period == period {
		d.period = backup.Period{}
	}
}

// noteAhead keeps the periods between the arrival of an object in the bucket and the later time that it claims.
func (p *Point) noteAhead(listed []backup.LogObject) {
	for _, o := range listed {
		if !o.Stored.IsZero() && o.Time.Sub(o.Stored) > maxAhead {
			p.ahead = append(p.ahead, backup.Period{From: o.Stored, To: o.Time})
		}
	}
	p.ahead = joined(p.ahead)
}

// Ambiguous reports whether wrong clocks keep the log from showing the state at Time, and for which period.
func (p *Point) Ambiguous() (backup.Period, bool) {
	periods := slices.Clone(p.ahead)
	for i, o := range p.objects {
		if o.header == nil || o.header.Unsure.From.IsZero() {
			continue
		}
		// A writer may stop before it sees the end of a period, so only the next object ends it.
		next := later(o.Time, p.Time.Add(time.Millisecond))
		if i+1 < len(p.objects) {
			next = p.objects[i+1].Time
		}
		periods = append(periods, backup.Period{From: o.header.Unsure.From, To: cmp.Or(o.header.Unsure.To, next)})
	}
	for _, period := range joined(periods) {
		if p.Time.After(period.From) && p.Time.Before(period.To) {
			return period, true
		}
	}
	return backup.Period{}, false
}

// joined sorts periods and merges those that overlap.
func joined(periods []backup.Period) (all []backup.Period) {
	slices.SortFunc(periods, func(a, b backup.Period) int { return a.From.Compare(b.From) })
	for _, period := range periods {
		if last := len(all) - 1; last >= 0 && !period.From.After(all[last].To) {
			all[last].To = later(all[last].To, period.To)
		} else {
			all = append(all, period)
		}
	}
	return all
}

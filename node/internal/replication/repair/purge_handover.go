package repair

import (
	"encoding/binary"
	"time"

	"kai/node/internal/base/ring"
)

// schedule is the part of a purgeState that outlasts a run. Times are Unix nanoseconds, or zeroTime.
type schedule struct {
	Saved, Due, Rests  int64
	Mortals, Enough    uint32
	EnoughBytes        int64
	Delegated, Waiting bool
}

const zeroTime = -1

func nanosOf(t time.Time) int64 {
	if t.IsZero() {
		return zeroTime
	}
	return max(0, t.UnixNano())
}

// PurgeSchedule returns when p is next worth a scan for dead records, or nil if that is unknown. Run must have ended.
func (r *Repairer) PurgeSchedule(p ring.Partition) []byte {
	st := r.purges[p]
	if !st.running || !st.retry.IsZero() {
		return nil
	}
	st.observe(r.o.Local.Mortals(p), r.o.Local.MortalBytes(p))
	b, _ := binary.Append(nil, binary.LittleEndian, schedule{ // it has a fixed size, so it cannot fail
		Saved: time.Now().UnixNano(), Due: nanosOf(st.due), Rests: nanosOf(st.rests), Mortals: st.mortals,
		Enough: st.enough, EnoughBytes: st.enoughBytes, Delegated: st.delegated, Waiting: !st.since.IsZero(),
	})
	return b
}

// ResumePurgeSchedule continues from an earlier run's PurgeSchedule. The local replica must continue its counts from
// that run too. The call must precede Run.
func (r *Repairer) ResumePurgeSchedule(p ring.Partition, encoded []byte) {
	var s schedule
	if n, err := binary.Decode(encoded, binary.LittleEndian, &s); err != nil || n != len(encoded) {
		return
	}
	now := time.Now()
	if s.Saved > now.UnixNano() { // the clock was ahead, and so are the times
		return
	}
	timeOf := func(nanos int64) time.Time {
		if nanos == zeroTime {
			return time.Time{}
		}
		return time.Unix(0, nanos)
	}
	st := purgeState{
		running: true, mortals: s.Mortals, due: timeOf(s.Due), enough: s.Enough, enoughBytes: s.EnoughBytes,
		delegated: s.Delegated,
	}
	st.rests = timeOf(s.Rests)
	if s.Waiting {
		st.since = now
		if st.due.After(now) {
			st.since = st.due
		}
	}
	r.purges[p] = st
}

package offline

import (
	"bytes"
	"time"

	"kai/node/internal/cluster"
	"kai/node/internal/replication/replica"
	"kai/node/record"
)

// findEra finds the era that the nodes would be in if they started together now.
func (x *export) findEra() {
	var latest record.Cutoff
	eras := map[uint64]uint32{} // by the number of recoveries that a node knows
	recoveries := func(c record.Cutoff) uint64 { return c.Sequence >> 32 }
	// A counted era has no time. If a recovery has undone its flush, it would remove all later writes too.
	if b := x.saved.Backup; b != nil && (b.Flush.Era == 0 || record.TimedEra(b.Flush.Era)) {
		latest, eras[recoveries(b.Flush)] = b.Flush, b.Flush.Era
	}
	for _, d := range x.dirs {
		stored, err := d.Meta(cluster.FlushMeta)
		d.distrust(err)
		value, _, _ := bytes.Cut(stored, []byte{'\n'})
		cutoff := record.ParseCutoff(value)
		if cutoff.Sequence >= latest.Sequence {
			latest = cutoff
		}
		era, err := replica.StoredEra(d)
		d.distrust(err)
		eras[recoveries(cutoff)] = max(eras[recoveries(cutoff)], era, cutoff.Era)
	}
	x.era = eras[recoveries(latest)] // a recovery rules out the later eras of the nodes that it has given up
	if latest.Delay > 0 && latest.Next > x.era && !x.Now.Before(latest.Due) {
		x.era = latest.Next
		x.report.notef("a delayed flush_all was due at %s; the values that it removes are not exported",
			latest.Due.UTC().Format(time.RFC3339))
	}
}

// notePendingFlush is given the value of the flush register.
func (x *export) notePendingFlush(register record.Cutoff) {
	if register.Delay > 0 && (register.Next == 0 || register.Next > x.era) {
		x.report.notef("a delayed flush_all for %s has not run; the export has the values that it would remove",
			register.Due.UTC().Format(time.RFC3339))
	}
}

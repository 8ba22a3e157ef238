package archive

import (
	"time"

	"kai/backup"
)

// knownCuts is what the last poll that found no snapshot due has seen.
type knownCuts struct {
	slot   time.Time // its snapshot has begun, or is not needed
	latest time.Time
}

// LatestCut returns the cut of the newest snapshot that this node knows, complete or not. imminent means that the log
// from now on may be read with a later one: a scheduled snapshot is about to begin, or may have begun unseen.
func (a *Archiver) LatestCut() (cut time.Time, imminent bool) {
	known := a.cuts.Load()
	if known == nil {
		return cut, true
	}
	next := Slot(a.o.Wall().Add(backup.LogOverlap+defaultMargin), a.o.Interval)
	return known.latest, a.o.Interval > 0 && next.After(known.slot)
}

// noteCuts follows a poll that has found no snapshot due.
func (a *Archiver) noteCuts() {
	known := knownCuts{Slot(a.o.Wall(), a.o.Interval), a.health.newest.Cut}
	for _, s := range a.catalog.Select(a.o.Founding.ClusterID, backup.InProgress) {
		if s.Cut.After(known.latest) {
			known.latest = s.Cut
		}
	}
	a.cuts.Store(&known)
}

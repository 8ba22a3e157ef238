package fleet

// An excuse is a kind of check that a run may skip, or of outcome that it accepts although it is not the ideal one.
// Runs count them, so that a change which makes a check vacuous is noticed.
type excuse struct {
	what string
	// limit bounds the mean share of a run's occasions that are excused.
	limit float64
}

// allExcuses lists every kind. TestEveryExcusableCheckRuns requires an occasion of each that is not excused.
var allExcuses []excuse

func newExcuse(what string, limit float64) excuse {
	kind := excuse{what, limit}
	allExcuses = append(allExcuses, kind)
	return kind
}

var (
	mayLoseQuorum    = newExcuse("episodes may lose a quorum", 0.40)
	lostQuorum       = newExcuse("episodes have lost a quorum without a disaster", 0.10)
	untimedRollout   = newExcuse("replacements in a rollout are not timed", 0.80)
	noSessions       = newExcuse("session episodes are too short for a snapshot", 0.45)
	noDamage         = newExcuse("packs are not damaged, because there is none", 0.40)
	stalledResume    = newExcuse("resumes have a new node that waits for a damaged pack", 0.02)
	failedOnBadDisk  = newExcuse("runs of a node end with an error, on a bad disk", 0.05)
	unknownSums      = newExcuse("leaves of healthy nodes have no sum to compare", 0.08)
	futurePoint      = newExcuse("recovery points of healthy clusters are in the future", 0.08)
	staleGeneration  = newExcuse("answers come from an old generation that lacks the bucket", 0.01)
	unknownWrite     = newExcuse("writes have an unknown outcome", 0.05)
	failedRead       = newExcuse("reads fail", 0.25)
	anyExpiry        = newExcuse("expiring values may expire at any time, under wrong clocks", 0.20)
	unknownFlush     = newExcuse("flushes have an unknown outcome", 0.50)
	droppedFlush     = newExcuse("delayed flushes may be dropped by a recovery", 0.15)
	noWrongClock     = newExcuse("storms spare the clock, because a partition has too few members", 0.20)
	uncheckedFence   = newExcuse("fences may lead, after a step of all clocks", 0.70)
	noRestore        = newExcuse("restores to a time are left out, for want of a log or a mark", 0.50)
	interruptedLog   = newExcuse("restores to a time are refused, because a power failure has left a gap", 0.05)
	earlyRestore     = newExcuse("restores to a time name an earlier point, after a power failure", 0.05)
	ambiguousRestore = newExcuse("restores to a time are refused as ambiguous", 0.40)
)

// tally counts how often an excuse was used, and how often it could have been.
type tally struct{ excused, occasions int }

// excuses counts an occasion for an excuse, and returns applies.
func (f *fleet) excuses(kind excuse, applies bool) bool {
	if applies {
		f.addTally(kind, tally{1, 1})
	} else {
		f.addTally(kind, tally{0, 1})
	}
	return applies
}

func (f *fleet) addTally(kind excuse, more tally) {
	f.mu.Lock()
	defer f.mu.Unlock()
	t := f.tallies[kind]
	f.tallies[kind] = tally{t.excused + more.excused, t.occasions + more.occasions}
}

// tallyHistory counts what the check of the history leaves open.
func (f *fleet) tallyHistory() {
	open := f.history.Leeway()
	f.addTally(anyExpiry, tally{open.AnyExpiry, open.Expiring})
	f.addTally(unknownFlush, tally{open.UnknownFlushes, open.Flushes})
	f.addTally(droppedFlush, tally{open.DroppedFlushes, open.DelayedFlushes})
}

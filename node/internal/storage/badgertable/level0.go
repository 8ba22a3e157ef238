package badgertable

import (
	"os"
	"time"
)

// Each compaction of level 0 rewrites the base level, so a large level 0 saves writes. But if the base level is over
// its target when level 0 is due, Badger instead merges the level 0 tables that are ten seconds old into one, in
// memory, provided that there are four. The rules in this file keep it from doing so.
const (
	// maxBaseLevel bounds the base level and level 0, because the disk reserve must hold a copy of both.
	maxBaseLevel = 128 << 20
	// level0Slack is how many tables may arrive while level 0 is being compacted. It is too few for a merge.
	level0Slack = 3
)

// level0Tables is the number of tables at which level 0 is compacted.
func (o *Options) level0Tables() int { return int(min(max(maxBaseLevel/o.MemTableBytes, 8), 12)) }

func (o *Options) baseLevelBytes() int64 { return min(16*o.MemTableBytes, maxBaseLevel) }

// CompactionBytes is the most that a compaction of level 0 writes before it frees anything.
func (o *Options) CompactionBytes() int64 {
	return int64(o.level0Tables()+level0Slack)*o.MemTableBytes + o.baseLevelBytes()
}

// awaitBaseLevel holds the writer back, so that level 0 does not become due while the base level is over its target.
// Like Badger's own stall, it lasts until compactions have caught up or the table has failed.
func (t *Table) awaitBaseLevel(db *database) {
	for db.level0MustWait(&t.opts) && !t.closed.Load() && t.Failure() == nil {
		time.Sleep(10 * time.Millisecond)
	}
}

func (db *database) level0MustWait(o *Options) bool {
	levels := db.Levels()
	// Besides the queued memtables, there is one being flushed, the active one, and the one that a commit may begin.
	if levels[0].NumTables+o.MemTables+3 < o.level0Tables() {
		return false
	}
	for _, l := range levels[1 : len(levels)-1] { // the last level is never compacted
		if l.IsBaseLevel {
			return l.Size >= l.TargetSize
		}
	}
	return false
}

// postdate gives a level 0 table a modification time in the future, from which Badger takes its age at the next start.
// A process with a smaller budget would otherwise merge them all in memory.
func postdate(name string) error {
	modified := time.Now().AddDate(10, 0, 0)
	return os.Chtimes(name, modified.Add(time.Hour), modified) // with an earlier access time, each read would update it
}

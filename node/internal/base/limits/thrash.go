package limits

import (
	"log/slog"
	"sync/atomic"
	"time"
)

// A node thrashes when its cgroup leaves so little page cache that the program's own pages are evicted. Neither sign
// suffices alone: compactions and uncached gets cause major faults too, and an idle node needs little page cache.
const (
	thrashFaults    = 50 // a second
	thrashPageCache = 32 << 20
	// thrashMemory is how long an episode is reported. During one, the node may be too slow to answer.
	thrashMemory = 5 * time.Minute
)

// Thrashing detects that the process thrashes under its cgroup's memory limit.
type Thrashing struct {
	Logger *slog.Logger

	faults  int64
	sampled time.Time
	seen    atomic.Pointer[time.Time]
}

// Sample judges the time since the last call, which should be several seconds. Only one goroutine may call it.
func (t *Thrashing) Sample() { t.sample("/", majorFaults()) }

func (t *Thrashing) sample(root string, faults int64) {
	many := float64(faults-t.faults) >= thrashFaults*time.Since(t.sampled).Seconds()
	t.faults, t.sampled = faults, time.Now()
	if !many || !shortOfPageCache(root) {
		return
	}
	if !t.Recent() {
		t.Logger.Warn("the node thrashes under its memory limit; raise the cgroup's limit, " +
			"and unset KAI_CACHE_BYTES and GOMEMLIMIT")
	}
	t.seen.Store(new(time.Now()))
}

// Recent reports whether the process has thrashed in the last five minutes.
func (t *Thrashing) Recent() bool {
	seen := t.seen.Load()
	return seen != nil && time.Since(*seen) < thrashMemory
}

// shortOfPageCache reports whether the cgroup's free memory and evictable files are below thrashPageCache.
func shortOfPageCache(root string) bool {
	use, known := cgroupUse(root)
	return known && use.room < thrashPageCache
}

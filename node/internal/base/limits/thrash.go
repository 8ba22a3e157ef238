package limits

import (
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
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
	room, dir := cgroupMemory(root)
	stat, err := os.ReadFile(filepath.Join(dir, "memory.stat"))
	usage, prefix := "memory.current", ""
	if strings.Contains(string(stat), "total_active_file") { // v1, where only these fields include child groups
		usage, prefix = "memory.usage_in_bytes", "total_"
	}
	for line := range strings.Lines(string(stat)) {
		if f := strings.Fields(line); len(f) == 2 && (f[0] == prefix+"active_file" || f[0] == prefix+"inactive_file") {
			bytes, _ := strconv.ParseInt(f[1], 10, 64)
			room = min(room, noCgroup) + bytes
		}
	}
	text, _ := os.ReadFile(filepath.Join(dir, usage))
	used, parseErr := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return dir != "" && err == nil && parseErr == nil && room-used < thrashPageCache
}

// Package limits adapts the process to its memory, file descriptor and CPU limits.
package limits

import (
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
)

const (
	// minMemory is the smallest container that a node is designed for.
	minMemory = 512 << 20
	// minHeap keeps the garbage collector from running continuously.
	minHeap = 128 << 20
)

// ApplyMemory fits the heap into the cgroup's memory limit, unless GOMEMLIMIT is set, and warns if that limit is too
// low for the cache. Without a heap limit, garbage grows as large as the live heap and the kernel kills the node.
func ApplyMemory(cache int64, log *slog.Logger) {
	limit := memoryLimit("/")
	warnIfTooSmall(limit, cache, log)
	if limit > 0 && debug.SetMemoryLimit(-1) == math.MaxInt64 {
		debug.SetMemoryLimit(heapLimit(limit, cache))
	}
}

// OverlayBytes returns the size of the store's write buffer for a cache size.
func OverlayBytes(cache int64) int64 { return min(max(cache/2, 64<<20), 256<<20) }

// warnIfTooSmall warns at startup, since the node would be killed only hours later, when its cache has filled.
func warnIfTooSmall(limit, cache int64, log *slog.Logger) {
	switch {
	case limit <= 0:
	case limit < minMemory:
		log.Warn("the memory limit is below a node's minimum for any KAI_CACHE_BYTES, so it may be killed under load; "+
			"raise the limit", "memory_limit", limit, "needed_bytes", int64(minMemory))
	case cache > limit/4:
		log.Warn("KAI_CACHE_BYTES is more than a quarter of the memory limit, so the node may be killed when the cache "+
			"fills; lower the setting or raise the limit", "cache_bytes", cache, "memory_limit", limit)
	}
}

// heapLimit leaves room for the cache and the write buffer, which are off the heap, and for mapped files.
func heapLimit(limit, cache int64) int64 {
	return max(minHeap, (limit-cache-OverlayBytes(cache)*3/2)*9/10)
}

// memoryLimit returns the lowest limit of the process's cgroup (v1 or v2) and its ancestors, or 0 if there is none.
// A container sees its own group as the root; a systemd service finds its group in /proc.
func memoryLimit(root string) (lowest int64) {
	groups := map[string]bool{"/": true}
	own, _ := os.ReadFile(filepath.Join(root, "proc/self/cgroup")) // id:controllers:path; v2 lists no controllers
	for line := range strings.Lines(string(own)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) == 3 && (f[1] == "" || strings.Contains(f[1], "memory")) {
			for group := filepath.Clean("/" + f[2]); group != "/"; group = filepath.Dir(group) {
				groups[group] = true
			}
		}
	}
	for group := range groups {
		for _, name := range []string{group + "/memory.max", "memory/" + group + "/memory.limit_in_bytes"} {
			text, err := os.ReadFile(filepath.Join(root, "sys/fs/cgroup", name))
			limit, parseErr := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
			if err == nil && parseErr == nil && (lowest == 0 || limit < lowest) { // else it is "max"
				lowest = limit
			}
		}
	}
	return lowest
}

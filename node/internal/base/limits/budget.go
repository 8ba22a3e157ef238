package limits

import (
	"log/slog"
	"math"
	"runtime/debug"
)

const (
	// MinMemory is the smallest budget that a node is designed for.
	MinMemory = 256 << 20
	// minPageCache holds the part of the executable that is in use, and the files that are being written.
	minPageCache = 46 << 20
	// defaultMemory applies where neither a cgroup nor the machine's memory can be read.
	defaultMemory = 1 << 30
	// noCgroup is below what cgroup v1 reports for a group without a limit.
	noCgroup = 1 << 60
	// DeriveCache is the cache size that lets the budget choose one.
	DeriveCache = -1
)

// Budget divides a node's memory. All sizes are in bytes.
type Budget struct {
	// Limit is the whole. Source is KAI_MEMORY_LIMIT, cgroup, machine or default.
	Limit  int64
	Source string

	// Cache and WriteBuffer lie outside the Go heap. An eighth of Limit, or minPageCache, is left to the kernel.
	Cache, WriteBuffer int64
	// Index is the part of Cache that the table's indexes and filters may take as they grow.
	Index int64
	// Heap is the Go heap's soft limit. It includes the cache's index and all that follows.
	Heap int64
	// Table is for Badger's memtables and compactions.
	Table int64
	// Requests is for client requests that are being read, and Replies for values that are being written to clients.
	Requests, Replies int64
	// Connections is for all else that client connections hold. Few nodes need much of it, so it is taken from the room
	// that Heap leaves for garbage, and not from another share.
	Connections int64
	// Background is for repair, preloading and continuous backup together: see DivideBackground.
	Background int64
	// LinkQueue bounds what waits for one peer connection. It fills only while that peer does not read.
	LinkQueue int64

	asked int64 // KAI_MEMORY_LIMIT
}

// NewBudget divides limit, or with 0 what the cgroup or the machine offers. cache is a size or DeriveCache.
func NewBudget(limit, cache int64) Budget { return newBudget("/", limit, cache) }

func newBudget(root string, asked, cache int64) Budget {
	b := Budget{asked: asked}
	cgroup, _ := cgroupMemory(root)
	b.Limit, b.Source = chooseLimit(asked, cgroup, machineMemory(root))
	limit := b.Limit &^ (1<<20 - 1)

	// The write buffer also sets the disk reserve and the length of a replay, so only an explicit cache enlarges it.
	buffer := int64(128 << 20)
	if b.Cache = cache; cache == DeriveCache {
		least := clamp((limit-192<<20)/2, 8<<20, 48<<20)
		b.Cache = clamp((limit-256<<20)/3, least, limit/4) &^ (1<<20 - 1)
		b.Index = min(b.Cache/4*3, 24<<20) // enough for 5 million records, from MinMemory on
	} else {
		buffer = clamp(cache/2, 64<<20, 256<<20)
	}
	b.Index = max(b.Index, b.Cache/2)
	b.WriteBuffer = clamp(min(limit/8, limit/16*3-32<<20), 16<<20, buffer) / 8 * 11

	b.Requests, b.Replies = limit/16, limit/32
	b.Connections = limit/8 + 32<<20                // 4,096 TLS connections at MinMemory
	b.Background = clamp(32<<20, limit/16, limit/8) // with less, a bulk load overflows the backup's journal
	b.LinkQueue = clamp(limit/128, 4<<20, 16<<20)
	// The table yields to an explicit cache. Below its needs, the heap would be collected continuously.
	b.Table = clamp(min(limit/4, b.heapLeft()-b.heapNeeded()), 64<<20, 2<<30)
	b.Heap = max(b.heapLeft(), b.heapNeeded())
	return b
}

func chooseLimit(asked, cgroup, machine int64) (limit int64, source string) {
	confined := cgroup > 0 && cgroup < noCgroup && (machine == 0 || cgroup < machine)
	switch {
	case confined && (asked == 0 || cgroup < asked):
		return cgroup, "cgroup"
	case asked > 0:
		return asked, "KAI_MEMORY_LIMIT"
	case machine > 0:
		return machine / 4 * 3, "machine"
	}
	return defaultMemory, "default"
}

func clamp(n, low, high int64) int64 { return max(low, min(n, high)) }

func (b Budget) heapLeft() int64 {
	return b.Limit - max(b.Limit/8, minPageCache) - b.Cache - b.WriteBuffer
}

func (b Budget) heapNeeded() int64 {
	return b.Cache/8 + b.Table + b.Requests + b.Replies + b.Background + 2*b.LinkQueue
}

// Store divides WriteBuffer into the store's overlay, its headroom, and its queue, of which there are two.
func (b Budget) Store() (overlay, headroom, queue int64) {
	unit := b.WriteBuffer / 11
	return 7 * unit, 2 * unit, unit
}

// Window bounds a node's bulk writes in flight. A replica's headroom takes the windows of all its coordinators.
func (b Budget) Window() int64 {
	_, headroom, _ := b.Store()
	return min(headroom/8, b.LinkQueue/2)
}

// Buffer scales a buffer that is empty most of the time, and so has no share of its own. It has its full size from
// 512 MiB on, and a quarter at MinMemory.
func (b Budget) Buffer(full int64) int64 { return full * clamp(3*(b.Limit>>20)-512, 256, 1024) / 1024 }

// SpoolBytes bounds the file for requests that are still arriving when Budget.Requests is in use. room is what the
// store may still write. The upper bound holds a value of the default size limit for each of 4,096 connections.
func SpoolBytes(room int64) int64 { return min(room/4, 4<<30) }

// BackgroundShares are the parts of Budget.Background.
type BackgroundShares struct {
	ChangeIndex, Preload int64
	// Journal and LogObject are for continuous backup. A round holds up to logObjectCopies times LogObject.
	Journal, LogObject int64
}

// logObjectCopies counts the records being read, the object, its encrypted frames and the upload.
const logObjectCopies = 4

// DivideBackground divides Background. Continuous backup, if it is on, takes half.
func (b Budget) DivideBackground(continuous bool) BackgroundShares {
	if !continuous {
		return BackgroundShares{ChangeIndex: b.Background / 2, Preload: b.Background / 2}
	}
	quarter := b.Background / 4
	return BackgroundShares{
		ChangeIndex: quarter, Preload: quarter, Journal: quarter, LogObject: quarter / logObjectCopies,
	}
}

// Shares emits the parts of the budget by name. cache, write_buffer and heap add up to all but the page cache's.
func (b Budget) Shares(emit func(name string, bytes int64)) {
	emit("cache", b.Cache)
	emit("index", b.Index)
	emit("write_buffer", b.WriteBuffer)
	emit("heap", b.Heap)
	emit("table", b.Table)
	emit("requests", b.Requests)
	emit("replies", b.Replies)
	emit("connections", b.Connections)
	emit("background", b.Background)
	emit("link_queue", b.LinkQueue)
}

// Apply limits the Go heap, unless GOMEMLIMIT is set, and logs the budget. Without a heap limit, garbage grows as large
// as the live heap and the kernel kills the node.
func (b Budget) Apply(log *slog.Logger) {
	if debug.SetMemoryLimit(-1) == math.MaxInt64 {
		debug.SetMemoryLimit(b.Heap)
	}
	attrs := []any{"limit_mib", b.Limit >> 20, "source", b.Source}
	b.Heap = debug.SetMemoryLimit(-1)
	b.Shares(func(name string, bytes int64) { attrs = append(attrs, name+"_mib", bytes>>20) })
	log.Info("memory budget", attrs...)
	b.warn(log)
}

// warn speaks at start-up, since the node would be killed only hours later, when its cache has filled.
func (b Budget) warn(log *slog.Logger) {
	if b.asked > b.Limit {
		log.Warn("KAI_MEMORY_LIMIT exceeds the cgroup's limit, which applies instead; "+
			"lower the setting or raise the limit", "setting_bytes", b.asked, "memory_limit", b.Limit)
	}
	switch {
	case b.Limit < MinMemory:
		log.Warn("the memory limit is below a node's minimum of 256 MiB, so it may thrash or be killed under load; "+
			"raise the limit", "memory_limit", b.Limit, "needed_bytes", int64(MinMemory))
	case b.heapLeft() < b.heapNeeded():
		log.Warn("KAI_CACHE_BYTES leaves too little of the memory limit, so the node may be killed when the cache "+
			"fills; unset or lower it, or raise the limit", "cache_bytes", b.Cache, "memory_limit", b.Limit)
	}
}

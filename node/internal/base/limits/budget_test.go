package limits

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const mib = 1 << 20

// machine returns the root of a machine with 8 GiB that has one file under /sys/fs/cgroup.
func machine(t *testing.T, file, content string) string {
	root := t.TempDir()
	for name, text := range map[string]string{
		filepath.Join("sys/fs/cgroup", file): content,

		"proc/self/cgroup": "4:memory:/system.slice/kai.service\n1:cpu:/\n0::/system.slice/kai.service\n",
		"proc/meminfo":     "MemTotal:        8388608 kB\nMemFree:          123456 kB\n",
	} {
		name = filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestLimitAndItsSource(t *testing.T) {
	for _, c := range []struct {
		file, content string
		asked, limit  int64
		source        string
	}{
		{"system.slice/kai.service/memory.max", "536870912\n", 0, 512 * mib, "cgroup"},  // MemoryMax of systemd
		{"system.slice/kai.service/memory.high", "536870912\n", 0, 512 * mib, "cgroup"}, // MemoryHigh
		{"memory.high", "536870912\n", 700 * mib, 512 * mib, "cgroup"},
		{"memory.high", "max\n", 0, 6144 * mib, "machine"},
		{"system.slice/memory.max", "536870912\n", 0, 512 * mib, "cgroup"},
		{"memory.max", "536870912\n", 0, 512 * mib, "cgroup"},
		{"memory/system.slice/kai.service/memory.limit_in_bytes", "536870912\n", 0, 512 * mib, "cgroup"},
		{"memory/memory.limit_in_bytes", "536870912\n", 0, 512 * mib, "cgroup"},
		{"system.slice/other.service/memory.max", "536870912\n", 0, 6144 * mib, "machine"},
		{"memory.max", "max\n", 0, 6144 * mib, "machine"},
		{"memory.max", "17179869184\n", 0, 6144 * mib, "machine"},
		{"memory/memory.limit_in_bytes", "9223372036854771712\n", 0, 6144 * mib, "machine"},
		{"memory.max", "max\n", 700 * mib, 700 * mib, "KAI_MEMORY_LIMIT"},
		{"memory.max", "1073741824\n", 700 * mib, 700 * mib, "KAI_MEMORY_LIMIT"},
		{"memory.max", "536870912\n", 700 * mib, 512 * mib, "cgroup"},
	} {
		b := newBudget(machine(t, c.file, c.content), c.asked, DeriveCache)
		if b.Limit != c.limit || b.Source != c.source {
			t.Errorf("%+v: %d MiB from %s", c, b.Limit/mib, b.Source)
		}
	}
	if b := newBudget(t.TempDir(), 0, DeriveCache); b.Limit != defaultMemory {
		t.Errorf("without /proc: %d MiB", b.Limit/mib)
	}
}

func TestSharesFitTheLimit(t *testing.T) {
	root := t.TempDir()
	for limit := int64(MinMemory); limit < 1<<40; limit += limit / 50 {
		b := newBudget(root, limit, DeriveCache)
		overlay, headroom, queue := b.Store()
		if b.Cache+overlay+headroom+2*queue+b.Heap > limit-limit/8 || b.Heap < b.heapNeeded() {
			t.Fatalf("does not fit: %+v", b)
		}
	}
	if b := newBudget(root, MinMemory, DeriveCache); b.Cache != 32*mib || b.WriteBuffer != 22*mib || b.Heap != 156*mib {
		t.Errorf("the smallest budget: %+v", b)
	}
	if b := newBudget(root, 1<<30, DeriveCache); b.Cache != 256*mib || b.Index != 128*mib {
		t.Errorf("the cache in 1 GiB has %d MiB, of which indexes may take %d", b.Cache/mib, b.Index/mib)
	}
}

func TestBackgroundIsNotOversubscribed(t *testing.T) {
	for _, continuous := range []bool{false, true} {
		b := newBudget(t.TempDir(), MinMemory, DeriveCache)
		s := b.DivideBackground(continuous)
		if s.ChangeIndex+s.Preload+s.Journal+logObjectCopies*s.LogObject > b.Background {
			t.Errorf("%+v exceeds %d", s, b.Background)
		}
		// Zero would turn a part off, or select its default.
		if min(s.ChangeIndex, s.Preload) == 0 || continuous && min(s.Journal, s.LogObject) == 0 {
			t.Errorf("continuous %v: %+v", continuous, s)
		}
	}
}

func TestBuffersShrinkOnlyBelow512MiB(t *testing.T) {
	for limit, want := range map[int64]int64{128: 16, 256: 16, 384: 40, 512: 64, 16 << 20: 64} {
		if got := (Budget{Limit: limit << 20}).Buffer(64 << 20); got != want<<20 {
			t.Errorf("%d MiB: the buffer has %d bytes, want %d MiB", limit, got, want)
		}
	}
}

func TestExplicitCacheIsHonoured(t *testing.T) {
	for _, cache := range []int64{0, 1000, 64 * mib, 4096 * mib} {
		if b := newBudget(t.TempDir(), 1<<30, cache); b.Cache != cache || b.Heap < b.heapNeeded() {
			t.Errorf("with a cache of %d bytes: %+v", cache, b)
		}
	}
}

func TestBudgetWarnings(t *testing.T) {
	for _, c := range []struct {
		cgroup       string
		asked, cache int64
		want         string
	}{
		{"536870912", 0, DeriveCache, ""},
		{"536870912", 0, 128 * mib, ""},
		{"1073741824", 0, 256 * mib, ""},
		{"536870912", 0, 256 * mib, "KAI_CACHE_BYTES leaves too little"},
		{"268435456", 0, DeriveCache, ""},
		{"201326592", 0, DeriveCache, "below a node's minimum of 256 MiB"},
		{"536870912", 1024 * mib, DeriveCache, "KAI_MEMORY_LIMIT exceeds"},
	} {
		var log bytes.Buffer
		newBudget(machine(t, "memory.max", c.cgroup), c.asked, c.cache).warn(slog.New(slog.NewTextHandler(&log, nil)))
		if !strings.Contains(log.String(), c.want) || c.want == "" && log.Len() > 0 {
			t.Errorf("%+v: %q", c, &log)
		}
	}
}

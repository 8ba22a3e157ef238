package limits

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

func TestWarnOfMemory(t *testing.T) {
	for _, c := range []struct {
		file, limit string
		cache       int64
		warns       bool
	}{
		{"system.slice/kai.service/memory.max", "536870912\n", 256 << 20, true}, // MemoryMax of systemd
		{"system.slice/memory.max", "536870912\n", 256 << 20, true},
		{"system.slice/other.service/memory.max", "536870912\n", 256 << 20, false},
		{"memory/system.slice/kai.service/memory.limit_in_bytes", "536870912\n", 256 << 20, true},
		{"memory.max", "536870912\n", 256 << 20, true},
		{"memory.max", "536870912\n", 128 << 20, false},
		{"memory.max", "268435456\n", 64 << 20, true}, // a quarter, but what else there is needs more than the rest
		{"memory.max", "max\n", 256 << 20, false},
		{"memory/memory.limit_in_bytes", "536870912\n", 256 << 20, true},
		{"memory/memory.limit_in_bytes", "9223372036854771712\n", 256 << 20, false}, // no limit
		{"other", "1", 256 << 20, false},
	} {
		root := t.TempDir()
		for name, text := range map[string]string{filepath.Join("sys/fs/cgroup", c.file): c.limit, "proc/self/cgroup": "4:memory:/system.slice/kai.service\n1:cpu:/\n0::/system.slice/kai.service\n"} {
			name = filepath.Join(root, name)
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var log bytes.Buffer
		if warnIfTooSmall(memoryLimit(root), c.cache, slog.New(slog.NewTextHandler(&log, nil))); log.Len() > 0 != c.warns {
			t.Errorf("%+v: %s", c, &log)
		}
	}
}

// What the heap may take leaves room for the cache, and for writes on their way to the table, which lie beside it.
func TestHeapLimit(t *testing.T) {
	for _, c := range []struct{ limit, cache, least, most int64 }{{512 << 20, 128 << 20, 200 << 20, 288 << 20}, {1 << 30, 256 << 20, 400 << 20, 576 << 20}, {128 << 20, 64 << 20, minHeap, minHeap}} {
		if got := heapLimit(c.limit, c.cache); got < c.least || got > c.most {
			t.Errorf("%d MiB with a cache of %d: %d", c.limit>>20, c.cache>>20, got>>20)
		}
	}
}

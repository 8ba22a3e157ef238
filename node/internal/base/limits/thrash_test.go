package limits

import (
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

// cgroupFiles returns the root of a machine whose process is in a child of the limited group. Sizes are in MiB.
func cgroupFiles(t *testing.T, version int, limit string, used, files int64) string {
	const v1, v2 = "sys/fs/cgroup/memory/pod/", "sys/fs/cgroup/pod/"
	text := map[string]string{
		"proc/self/cgroup":    "0::/pod/kai\n",
		v2 + "kai/memory.max": "max\n",
		v2 + "memory.max":     limit,
		v2 + "memory.current": fmt.Sprintln(used << 20),
		v2 + "memory.stat":    fmt.Sprintf("file %d\ninactive_file %d\nactive_file %[2]d\n", used<<20, files<<19),
	}
	if version == 1 {
		text = map[string]string{
			"proc/self/cgroup":           "4:memory:/pod/kai\n0::/\n",
			v1 + "memory.limit_in_bytes": strings.Replace(limit, "max", "9223372036854771712", 1),
			v1 + "memory.usage_in_bytes": fmt.Sprintln(used << 20),
			v1 + "memory.stat": fmt.Sprintf(
				"inactive_file 0\nactive_file 0\ntotal_inactive_file %d\ntotal_active_file %[1]d\n", files<<19),
		}
	}
	root, tree := t.TempDir(), fstest.MapFS{}
	for name, content := range text {
		tree[name] = &fstest.MapFile{Data: []byte(content)}
	}
	if err := os.CopyFS(root, tree); err != nil {
		t.Fatal(err)
	}
	return root
}

func TestThrashing(t *testing.T) {
	const limit = "268435456\n"
	for name, c := range map[string]struct {
		limit                     string
		used, files, faultsPerSec int64
		want                      bool
	}{
		"thrashes":                 {limit, 255, 20, 400, true},
		"uncached gets":            {limit, 255, 46, 4000, false},
		"tight, but few faults":    {limit, 255, 20, 10, false},
		"a cold start with memory": {limit, 100, 10, 400, false},
		"no limit":                 {"max\n", 255, 20, 400, false},
	} {
		for version := 1; version <= 2; version++ {
			t.Run(fmt.Sprint(name, " v", version), func(t *testing.T) {
				root := cgroupFiles(t, version, c.limit, c.used, c.files)
				synctest.Test(t, func(t *testing.T) {
					var log strings.Builder
					w := &Thrashing{Logger: slog.New(slog.NewTextHandler(&log, nil))}
					for step := range int64(3) {
						w.sample(root, 1e6+10*step*c.faultsPerSec)
						if w.Recent() != (c.want && step > 0) {
							t.Errorf("step %d: thrashing is %v", step, w.Recent())
						}
						time.Sleep(10 * time.Second)
					}
					if lines := strings.Count(log.String(), "\n"); lines > 1 || (lines == 1) != c.want {
						t.Errorf("log: %q", &log)
					}
					time.Sleep(thrashMemory)
					if w.Recent() {
						t.Error("the finding stays")
					}
				})
			})
		}
	}
}

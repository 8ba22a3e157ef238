package limits

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
)

// The directory matters too: thrashing is judged by the usage of the group that has the limit.
func TestLowestOfHighAndMax(t *testing.T) {
	const low, more, none = "536870912\n", "1073741824\n", "max\n"
	const slice, service = "sys/fs/cgroup/system.slice", "sys/fs/cgroup/system.slice/kai.service"
	for name, c := range map[string]struct{ sliceHigh, sliceMax, high, max, dir string }{
		"only high":             {none, none, low, none, service},
		"high below max":        {none, none, low, more, service},
		"max below high":        {none, none, more, low, service},
		"an ancestor's high":    {low, none, more, more, slice},
		"an ancestor's max":     {more, low, more, none, slice},
		"below an ancestor's":   {more, more, low, none, service},
		"high is not a number":  {none, none, "", low, service},
		"high of 0 is no limit": {none, low, "0\n", none, slice},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			if err := os.CopyFS(root, fstest.MapFS{
				"proc/self/cgroup":       {Data: []byte("0::/system.slice/kai.service\n")},
				slice + "/memory.high":   {Data: []byte(c.sliceHigh)},
				slice + "/memory.max":    {Data: []byte(c.sliceMax)},
				service + "/memory.high": {Data: []byte(c.high)},
				service + "/memory.max":  {Data: []byte(c.max)},
			}); err != nil {
				t.Fatal(err)
			}
			if limit, dir := cgroupMemory(root); limit != 512*mib || dir != filepath.Join(root, c.dir) {
				t.Errorf("%d MiB from %s, want 512 from %s", limit/mib, dir, c.dir)
			}
		})
	}
}

func TestSocketExcess(t *testing.T) {
	for name, c := range map[string]struct{ used, files, sockets, want int64 }{
		"much is free":                   {400, 10, 200, 0},
		"the page cache has its share":   {512, 64, 200, 0},
		"the heap is to blame":           {512, 4, 30, 0},
		"sockets take the page cache's":  {510, 12, 200, 50},
		"they take only a part of those": {512, 4, 42, 10},
	} {
		root := t.TempDir()
		stat := fmt.Appendf(nil, "anon 1\nsock %d\ninactive_file %d\nactive_file 0\n", c.sockets*mib, c.files*mib)
		if err := os.CopyFS(root, fstest.MapFS{
			"sys/fs/cgroup/memory.max":     {Data: fmt.Appendln(nil, 512*mib)},
			"sys/fs/cgroup/memory.current": {Data: fmt.Appendln(nil, c.used*mib)},
			"sys/fs/cgroup/memory.stat":    {Data: stat},
		}); err != nil {
			t.Fatal(err)
		}
		if got := socketExcess(root); got != c.want*mib {
			t.Errorf("%s: %d MiB, want %d", name, got/mib, c.want)
		}
	}
	if got := socketExcess(t.TempDir()); got != 0 {
		t.Errorf("without a cgroup: %d bytes", got)
	}
}

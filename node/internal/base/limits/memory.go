// Package limits adapts the process to its memory, file descriptor and CPU limits.
package limits

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// machineMemory returns the machine's physical memory, or 0 if it is not known.
func machineMemory(root string) int64 {
	info, _ := os.ReadFile(filepath.Join(root, "proc/meminfo"))
	for line := range strings.Lines(string(info)) {
		if f := strings.Fields(line); len(f) == 3 && f[0] == "MemTotal:" {
			kib, _ := strconv.ParseInt(f[1], 10, 64)
			return kib << 10
		}
	}
	return 0
}

// cgroupMemory returns the lowest limit of the process's cgroup (v1 or v2) and its ancestors, or 0 if there is none,
// and the directory of that group. A container sees its own group as the root; a systemd service finds it in /proc.
//
// memory.high counts as a limit: above it, the kernel evicts the page cache and then stalls the process.
func cgroupMemory(root string) (lowest int64, dir string) {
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
		for _, name := range []string{
			group + "/memory.max", group + "/memory.high", "memory/" + group + "/memory.limit_in_bytes",
		} {
			name = filepath.Join(root, "sys/fs/cgroup", name)
			text, err := os.ReadFile(name)
			limit, parseErr := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
			if err == nil && parseErr == nil && limit > 0 && (lowest == 0 || limit < lowest) { // else it is "max"
				lowest, dir = limit, filepath.Dir(name)
			}
		}
	}
	return lowest, dir
}

// usage is the state of a cgroup's memory, in bytes.
type usage struct {
	limit   int64
	room    int64 // free memory and evictable files
	sockets int64 // 0 under cgroup v1, where they do not count against the limit
}

// cgroupUse returns the usage of the cgroup that has the lowest limit.
func cgroupUse(root string) (use usage, known bool) {
	limit, dir := cgroupMemory(root)
	stat, err := os.ReadFile(filepath.Join(dir, "memory.stat"))
	current, prefix := "memory.current", ""
	if strings.Contains(string(stat), "total_active_file") { // v1, where only these fields include child groups
		current, prefix = "memory.usage_in_bytes", "total_"
	}
	use = usage{limit: limit, room: min(limit, noCgroup)}
	for line := range strings.Lines(string(stat)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch bytes, _ := strconv.ParseInt(value, 10, 64); name {
		case prefix + "active_file", prefix + "inactive_file":
			use.room += bytes
		case "sock":
			use.sockets = bytes
		}
	}
	text, _ := os.ReadFile(filepath.Join(dir, current))
	used, parseErr := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	use.room -= used
	return use, dir != "" && err == nil && parseErr == nil
}

// SocketExcess returns how many bytes the kernel's socket buffers have taken from the last eighth of the cgroup's
// limit, which is the page cache's. They may always have a sixteenth. The kernel cannot reclaim them.
func SocketExcess() int64 { return socketExcess("/") }

func socketExcess(root string) int64 {
	use, known := cgroupUse(root)
	if !known {
		return 0
	}
	return max(min(use.sockets-use.limit/16, use.limit/8-use.room), 0)
}

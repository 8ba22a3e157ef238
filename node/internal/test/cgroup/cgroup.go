// Package cgroup limits the memory, processor time or disk rates of the servers that tests and benchmarks start. It
// supports cgroups v1 and v2, and needs root.
package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const root = "/sys/fs/cgroup"

// Group is the directory of a cgroup.
type Group string

// LimitMemory creates a group whose processes may use that many bytes.
func LimitMemory(name string, bytes uint64) (Group, error) {
	return create("memory", name, "memory.limit_in_bytes", "memory.max", bytes)
}

// LimitCPU creates a group whose processes may use that percentage of one core, in the kernel's default periods of
// 100 ms.
func LimitCPU(name string, percent uint64) (Group, error) {
	return LimitCPUTime(name, time.Duration(percent)*time.Millisecond)
}

// LimitCPUTime is LimitCPU with the processor time in each period, which allows fractions of a percent.
func LimitCPUTime(name string, quota time.Duration) (Group, error) {
	return create("cpu", name, "cpu.cfs_quota_us", "cpu.max", uint64(quota.Microseconds()))
}

func create(controller, name, fileV1, fileV2 string, limit uint64) (Group, error) {
	g, v1 := locate(controller, name)
	file := fileV2
	if v1 {
		file = fileV1
	}
	return g.make(func() error { return g.write(file, limit) })
}

// make creates the group and sets its limits, or leaves nothing behind.
func (g Group) make(limit func() error) (Group, error) {
	if err := os.Mkdir(string(g), 0o755); err != nil {
		return "", err
	}
	if err := limit(); err != nil {
		return "", errors.Join(err, os.Remove(string(g)))
	}
	return g, nil
}

// locate returns where a new group belongs, and whether its controller is one of cgroup v1.
func locate(controller, name string) (_ Group, v1 bool) {
	parent := root
	own, _ := os.ReadFile("/proc/self/cgroup") // without cgroups, the steps below fail
	for line := range strings.Lines(string(own)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(fields) == 3 && slices.Contains(strings.Split(fields[1], ","), controller) {
			parent, v1 = filepath.Join(root, controller), true
			if _, err := os.Stat(parent + fields[2]); err == nil { // a container sees its own group as the root
				parent += fields[2]
			}
		}
	}
	return Group(filepath.Join(parent, name)), v1
}

// Add moves a process into the group.
func (g Group) Add(pid int) error { return g.write("cgroup.procs", pid) }

// Remove moves the group's processes to its parent, which lifts the limit, and deletes the group.
func (g Group) Remove() (err error) {
	for range 100 { // a process that is exiting cannot be moved, and keeps the group busy
		pids, _ := os.ReadFile(filepath.Join(string(g), "cgroup.procs"))
		for pid := range strings.FieldsSeq(string(pids)) {
			_ = Group(filepath.Dir(string(g))).write("cgroup.procs", pid) // if the process stays, Remove fails
		}
		if err = os.Remove(string(g)); err == nil || errors.Is(err, os.ErrNotExist) {
			return nil
		}
		time.Sleep(20 * time.Millisecond)
	}
	return err
}

// write never creates the file, so that an ordinary directory does not pass for a cgroup.
func (g Group) write(file string, value any) error {
	f, err := os.OpenFile(filepath.Join(string(g), file), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprint(f, value)
	return errors.Join(err, f.Close())
}

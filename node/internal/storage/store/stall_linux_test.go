package store

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/testwait"
)

// TestHeaderThatWaits: while the file system is frozen, for a copy of its volume, whoever writes the header of a segment waits. The garbage collector must not
// wait for him, since everybody waits for that. strace holds the write up as a frozen file system does.
func TestHeaderThatWaits(t *testing.T) {
	strace, err := exec.LookPath("strace")
	if err != nil {
		t.Skipf("SKIPPED: %v", err)
	}
	d, err := OpenDisk(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	f, err := d.Create("a", 8192)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	cmd := exec.Command(strace, "-f", "-qq", "-o", "/dev/null", "-e", "trace=pwrite64", "-e", "inject=pwrite64:delay_enter=20000000", "-p", strconv.Itoa(os.Getpid()))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }()
	defer func() { _ = cmd.Process.Signal(syscall.SIGTERM); <-ended }()
	for !traced() {
		select {
		case <-ended:
			t.Skip("SKIPPED: strace may not attach here")
		case <-time.After(10 * time.Millisecond):
		}
	}
	written := make(chan error, 1)
	go func() { _, err := f.WriteAt(make([]byte, segmentHeaderLen), 0); written <- err }()
	testwait.Until(t, "the write has begun", func() bool { return inPwrite() || len(written) > 0 })
	began := time.Now()
	runtime.GC()
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("the garbage collector waited for %v", took)
	}
	_ = cmd.Process.Signal(syscall.SIGTERM)
	<-ended
	if err := <-written; err != nil {
		t.Error(err)
	}
}

// inPwrite reports whether a thread of this process is stopped in pwrite64.
func inPwrite() bool {
	all, _ := filepath.Glob("/proc/self/task/*/syscall")
	for _, name := range all {
		if b, _ := os.ReadFile(name); strings.HasPrefix(string(b), strconv.Itoa(syscall.SYS_PWRITE64)+" ") {
			return true
		}
	}
	return false
}

// traced reports whether every thread of this process has a tracer.
func traced() bool {
	all, _ := filepath.Glob("/proc/self/task/*/status")
	for _, name := range all {
		if b, err := os.ReadFile(name); err == nil && strings.Contains(string(b), "TracerPid:\t0\n") {
			return false
		}
	}
	return len(all) > 0
}

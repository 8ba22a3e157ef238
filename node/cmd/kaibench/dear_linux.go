package main

import (
	"fmt"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// makeDear has every system call of this process, and of those it starts from now on, take so long or a little longer, and returns how long one takes. It cannot be undone.
//
// How near Kai comes to memcached depends on what a system call costs, since it needs fewer for a request. So figures of different machines compare only
// where that is alike. The kernel runs the filters of seccomp before each call; these compute for a while, and allow it.
func makeDear(want time.Duration) (time.Duration, error) { return addFilters(want, callTime) }

// addFilters adds seccomp filters until measure reports at least want.
func addFilters(want time.Duration, measure func() time.Duration) (time.Duration, error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, fmt.Errorf("-syscall: %w", err)
	}
	// The argument that is loaded keeps the kernel from finding out beforehand that the answer is always the same.
	const firstArgument = 16 // its offset in the kernel's struct seccomp_data, behind nr, arch and instruction_pointer
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: firstArgument}}
	for range 200 {
		filter = append(filter, unix.SockFilter{Code: unix.BPF_ALU | unix.BPF_MUL | unix.BPF_K, K: 3})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	for {
		took := measure()
		if took >= want {
			return took, nil
		}
		// All threads at once: Go moves goroutines between them.
		if other, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program))); errno != 0 || other != 0 {
			return took, fmt.Errorf("-syscall: cannot add another seccomp filter (%w); use at most %v", errno, took)
		}
	}
}

// callTime is what a system call that does nothing takes: the least of some means, which others have disturbed least.
func callTime() time.Duration {
	const calls = 100 // well within a time slice, so that some samples are not preempted on a busy machine
	least := time.Hour
	for range 250 {
		began := time.Now()
		for range calls {
			_, _, _ = syscall.RawSyscall(syscall.SYS_GETPPID, 0, 0, 0)
		}
		least = min(least, time.Since(began)/calls)
	}
	return least
}

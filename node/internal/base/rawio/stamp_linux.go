package rawio

import (
	"net"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"kai/node/internal/base/clock"
)

// StampInput has the kernel note when input arrives on the connections that ln accepts from now on; see Source.Stamp.
func StampInput(ln net.Listener) {
	localTime(0) // so that a step of the wall clock can be ruled out from now on
	sc, ok := ln.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return
	}
	// After a failure, Source.Arrived knows nothing.
	_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1) })
}

// receiveStamped is receive, and also returns when the last of the bytes arrived, by clock.Now, or 0.
func receiveStamped(fd uintptr, p []byte) (int, time.Duration, error) {
	var control struct {
		unix.Cmsghdr
		stamp unix.Timespec
	}
	data := unix.Iovec{Base: unsafe.SliceData(p)}
	data.SetLen(len(p))
	header := unix.Msghdr{Iov: &data, Iovlen: 1, Control: (*byte)(unsafe.Pointer(&control))}
	header.SetControllen(int(unsafe.Sizeof(control)))
	for {
		n, _, errno := syscall.RawSyscall(unix.SYS_RECVMSG, fd, uintptr(unsafe.Pointer(&header)), 0)
		switch {
		case errno == syscall.EINTR:
			continue
		case errno != 0:
			return 0, 0, errno
		}
		if control.Level != unix.SOL_SOCKET || control.Type != unix.SCM_TIMESTAMPNS {
			return int(n), 0, nil
		}
		return int(n), localTime(control.stamp.Nano()), nil
	}
}

// localTime returns the time of a kernel's stamp by clock.Now, or 0.
func localTime(stamp int64) time.Duration {
	var wall unix.Timespec
	if unix.ClockGettime(unix.CLOCK_REALTIME, &wall) != nil {
		return 0
	}
	return kernelClock.convert(stamp, wall.Nano(), clock.Now())
}

// wallClock converts the kernel's stamps, which are by the wall clock, and notices when that clock is set.
type wallClock struct {
	mu     sync.Mutex
	offset time.Duration // clock.Now minus the wall clock
	since  time.Duration // when that offset was first seen, by clock.Now
}

var kernelClock wallClock

// convert returns the time of a stamp by clock.Now, given the present by both clocks. It returns 0 if the wall clock
// may have been set since.
func (w *wallClock) convert(stamp, wall int64, now time.Duration) time.Duration {
	offset := now - time.Duration(wall)
	w.mu.Lock()
	defer w.mu.Unlock()
	if (offset - w.offset).Abs() > time.Millisecond {
		w.offset, w.since = offset, max(w.since, now)
	}
	at := time.Duration(stamp) + offset
	if at < w.since || at > now {
		return 0
	}
	return at
}

package main

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// preciseTimer waits on a timerfd in the runtime's network poller. Go's own timers fire up to a millisecond late,
// and nanosleep would occupy a thread for each waiting goroutine.
type preciseTimer struct {
	fd   int
	file *os.File
	buf  [8]byte
}

func newPreciseTimer() (*preciseTimer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return &preciseTimer{fd: fd, file: os.NewFile(uintptr(fd), "timerfd")}, nil
}

func (t *preciseTimer) wait(d time.Duration) error {
	if d <= 0 {
		return nil
	}
	if err := unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil); err != nil {
		return err
	}
	_, err := t.file.Read(t.buf[:])
	return err
}

func (t *preciseTimer) close() { _ = t.file.Close() }

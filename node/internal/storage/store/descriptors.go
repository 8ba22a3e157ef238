package store

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/base/limits"
)

const (
	// descriptorRetry is how often an operation that lacks a descriptor is tried again.
	descriptorRetry = 50 * time.Millisecond
	raiseFileLimit  = "raise the limit of open files (ulimit -Hn, LimitNOFILE=)"
)

var errFewDescriptors = fmt.Errorf("%w; %s", syscall.EMFILE, raiseFileLimit)

// outOfFiles is a failure of the store for which the disk is not to blame.
type outOfFiles struct{ error }

func (e outOfFiles) Unwrap() []error { return []error{ErrFailed, e.error} }

// descriptors keeps a shortage of file descriptors from failing the store (DESIGN.md, "File descriptors"). A nil
// value neither counts nor waits.
type descriptors struct {
	log *slog.Logger
	// stop is set by Run. Nothing waits before that, or once it is closed.
	stop     atomic.Pointer[<-chan struct{}]
	short    atomic.Bool
	shedding rate.Sometimes
}

func newDescriptors(log *slog.Logger) *descriptors {
	return &descriptors{log: log, shedding: rate.Sometimes{Interval: time.Second}}
}

func (d *descriptors) isShort() bool { return d != nil && d.short.Load() }

// check returns an error unless the table has enough descriptors for a write. Before it comes to that, it takes
// descriptors back from clients.
func (d *descriptors) check() error {
	if d == nil {
		return nil
	}
	limit := limits.FileLimit()
	reserve := limits.ReserveOf(limit)
	free := limits.FreeFiles(limit, reserve.Peers)
	if free < reserve.Peers {
		d.shedding.Do(func() {
			if n := limits.ShedClients(reserve.Clients - free); n > 0 {
				d.log.Warn("store_sheds_clients: client connections were closed to free file descriptors; "+
					raiseFileLimit, "connections", n, "open_files_limit", limit)
			}
		})
	}
	short := free < reserve.Store
	switch was := d.short.Swap(short); {
	case short && !was:
		d.log.Error("store_short_of_files: writes wait for file descriptors; "+raiseFileLimit,
			"open_files_limit", limit)
	case was && !short:
		d.log.Info("store_has_files_again")
	}
	if short {
		return errFewDescriptors
	}
	return nil
}

// patient reports whether err is a shortage of descriptors that is worth waiting for, and pauses if so.
func (d *descriptors) patient(err error) bool {
	if d == nil || !limits.OutOfFiles(err) {
		return false
	}
	stop := d.stop.Load()
	if stop == nil {
		return false
	}
	_ = d.check()
	select {
	case <-*stop:
		return false
	case <-time.After(descriptorRetry):
		return true
	}
}

// retry repeats op while it fails for lack of descriptors.
func (d *descriptors) retry(op func() error) error {
	for {
		if err := op(); !d.patient(err) {
			return err
		}
	}
}

package store

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/memstore"
	"kai/node/record"
)

// verified is a table that finds itself damaged when told to.
type verified struct {
	*memstore.Table
	damaged atomic.Bool
}

func (v *verified) Verify(func(time.Duration) error) error {
	if v.damaged.Load() {
		return record.ErrCorrupt
	}
	return nil
}

func TestDamagedTableEndsTheVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &verified{Table: memstore.NewTable()}
		opts := small(Options{Disk: emptyDisk(), Table: table, VerifyEvery: time.Hour})
		s, stop := running(t, opts)
		time.Sleep(10 * time.Hour)
		put(t, s, "key", 1, 0)
		table.damaged.Store(true)
		time.Sleep(time.Hour + time.Second)
		if err := tryPut(s, "key", 2, 0); !errors.Is(err, ErrFailed) || !errors.Is(err, record.ErrCorrupt) {
			t.Fatalf("after verification: %v", err)
		}
		stop()
		if _, err := openStore(opts); !errors.Is(err, ErrTableDamaged) {
			t.Fatalf("next start: %v", err)
		}
		table.damaged.Store(false) // memory had been at fault
		for range 2 {
			s, stop = running(t, opts)
			if got(t, s, "key") != 1 {
				t.Fatal("lost")
			}
			stop()
		}
	})
}

// counting is a table that counts how often it is verified.
type counting struct {
	*memstore.Table
	checks atomic.Int32
}

func (v *counting) Verify(func(time.Duration) error) error {
	v.checks.Add(1)
	return nil
}

// TestVerifiedThoughRestarted: a node that is restarted more often than its table is verified has it verified all the same, and as often.
func TestVerifiedThoughRestarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &counting{Table: memstore.NewTable()}
		opts := small(Options{Disk: emptyDisk(), Table: table})
		opts.VerifyEvery = 3 * time.Hour
		for range 30 {
			_, stop := running(t, opts)
			time.Sleep(time.Hour)
			stop()
		}
		if n := table.checks.Load(); n < 7 || n > 10 {
			t.Errorf("verified %d times in 10 periods", n)
		}
	})
}

func TestShortRunsAreVerifiedOncePerDay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := &counting{Table: memstore.NewTable()}
		opts := small(Options{Disk: emptyDisk(), Table: table})
		opts.VerifyEvery = 24 * time.Hour
		for run := range 12 {
			_, stop := running(t, opts)
			time.Sleep(2 * time.Minute)
			stop()
			if n := int(table.checks.Load()); n != run/4 {
				t.Fatalf("verified %d times in %d runs, six hours apart", n, run+1)
			}
			time.Sleep(6 * time.Hour)
		}
	})
}

type slowVerify struct {
	*memstore.Table
	began chan struct{}
	end   chan struct{}
}

func (v *slowVerify) Verify(func(time.Duration) error) error {
	select {
	case v.began <- struct{}{}:
	default:
	}
	<-v.end
	return nil
}

// Run returns soon after a failed sync, or a stop, though the table is being verified.
func TestVerifyHoldsUpRun(t *testing.T) {
	for _, fail := range []bool{true, false} {
		t.Run(fmt.Sprint("fail=", fail), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := emptyDisk()
				v := &slowVerify{memstore.NewTable(), make(chan struct{}, 1), make(chan struct{})}
				opts := small(Options{Disk: disk, Table: v, VerifyEvery: time.Hour})
				s, err := openStore(opts)
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				ran := make(chan error, 1)
				go func() { ran <- s.Run(ctx) }()
				<-v.began
				if fail {
					disk.SetFaults(memstore.DiskFaults{Sync: syscall.EIO})
					if err := tryPut(s, "key", 1, 0); !errors.Is(err, ErrFailed) {
						t.Fatal(err)
					}
				} else {
					cancel()
				}
				select {
				case <-ran:
				case <-time.After(10 * time.Minute):
					st, _ := readState(v)
					t.Errorf("Run has not returned after 10 minutes; state %+v", st)
				}
				close(v.end)
			})
		})
	}
}

func unpaced(time.Duration) error { return nil }

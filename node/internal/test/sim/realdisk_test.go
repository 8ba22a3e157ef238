package sim

import (
	"strings"
	"testing"
	"time"

	"kai/node/internal/storage/store"
)

// The store corrects a flipped bit in its log, and marks no partition for it.
func TestRepairAtAStartIsAFault(t *testing.T) {
	d := newRealDisk(1, func() time.Duration { return 0 })
	start := func() error {
		v, err := d.open(store.Options{Alone: func() bool { return false }}, newMood(Disks{}, 1, time.Now()))
		if err != nil {
			return err
		}
		return v.Store.Close()
	}
	for range 2 {
		if err := start(); err != nil {
			t.Fatalf("on a sound disk: %v", err)
		}
	}
	names, err := d.disk.List()
	must(err)
	for _, name := range names {
		must(d.disk.Corrupt(name, func(data []byte) { data[0] ^= 1 }))
	}
	if err := start(); err == nil || !strings.Contains(err.Error(), "a start on a sound disk warns") {
		t.Errorf("after a flipped bit: %v", err)
	}
}

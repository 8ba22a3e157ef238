package backupctl

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/lost"
	"kai/node/internal/cli/progress"
)

func TestSealRepairsADamagedParent(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.take("one")
	f.damagePacks(false)
	f.takeRequestedSnapshots()
	result, err := f.ctl.Seal(t.Context(), SealOptions{Confirm: "kai", Wait: time.Minute})
	want := catalog.Count{Records: 2, Exact: true}
	if state, _ := f.observed(); err != nil || state != console.SealEnded || result.Count != want {
		t.Fatalf("%+v, %v; the node is %s", result, err, state)
	}
	if v, err := f.ctl.Verify(t.Context(), result.Snapshot, true); err != nil || len(v.Faults) > 0 {
		t.Errorf("sealed with a damaged snapshot: %v, %v", v.Faults, err)
	}
}

// Damage that the nodes did not notice leads to one full upload. If that is damaged too, the seal fails.
func TestSealReadsBackTheFinalSnapshot(t *testing.T) {
	for _, hasKey := range []bool{true, false} {
		t.Run(fmt.Sprint("with key ", hasKey), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, make([]byte, backup.KeySize))
			if !hasKey {
				f.ctl.Bucket = catalog.WithoutKey(f.bucket)
			}
			f.takeRequestedSnapshots()
			s := &sealer{
				Controller: f.ctl, generation: &backup.Founded{}, deadline: time.Now().Add(time.Minute),
				unpin: func() {},
			}
			defer func() { s.unpin() }()
			expect := func(want sealPhase) func(sealPhase, error) {
				return func(got sealPhase, err error) {
					t.Helper()
					if got != want || err != nil {
						t.Fatalf("got phase %d, %v; want phase %d", got, err, want)
					}
				}
			}
			expect(phaseReadBack)(s.snapshot(t.Context()))
			f.damagePacks(false)
			expect(phaseSnapshot)(s.readBack(t.Context()))
			expect(phaseReadBack)(s.snapshot(t.Context()))
			if s.manifest.Parent != "" {
				t.Errorf("the second attempt reuses %s", s.manifest.Parent)
			}
			expect(phaseConfirm)(s.readBack(t.Context()))
			f.damagePacks(false)
			if _, err := s.readBack(t.Context()); !errors.As(err, new(*lost.DamagedError)) {
				t.Errorf("got %v, want a DamagedError", err)
			}
		})
	}
}

func TestFailedSealLeavesNothingBehind(t *testing.T) {
	f := newFixture(t, nil)
	_, err := f.ctl.Seal(t.Context(), SealOptions{Confirm: "kai", Wait: time.Millisecond})
	if state, _ := f.observed(); err == nil || state != console.SealOpen || f.sealed() {
		t.Errorf("%v; the node is %s", err, state)
	}
	if all, err := f.ctl.List(t.Context()); err != nil || len(all) > 0 {
		t.Errorf("left %+v, %v", all, err)
	}
}

var lostOptions = SealLostOptions{Cluster: "kai", Confirm: "kai", Wait: time.Millisecond}

func TestSealLostRefusesADamagedSnapshot(t *testing.T) {
	f := newFixture(t, make([]byte, backup.KeySize))
	f.take("one")
	f.damagePacks(false)
	for _, f.ctl.Bucket = range []*backup.Bucket{f.bucket, catalog.WithoutKey(f.bucket)} {
		if _, err := f.ctl.SealLost(t.Context(), lostOptions); !errors.As(err, new(*lost.DamagedError)) || f.sealed() {
			t.Errorf("got %v, want a DamagedError and no seal", err)
		}
	}
}

func TestSealLostToleratesDamageInUnusedBytes(t *testing.T) {
	f := newFixture(t, nil)
	f.take("one")
	f.damagePacks(true)
	if v, err := f.ctl.Verify(t.Context(), "", true); err != nil || len(v.Faults) == 0 || len(v.Unrestorable) > 0 {
		t.Errorf("%+v, %v", v, err)
	}
	if result, err := f.ctl.SealLost(t.Context(), lostOptions); err != nil || result.Records != 2 || !f.sealed() {
		t.Errorf("%+v, %v", result, err)
	}
}

func TestSealLostRemovesItsProbes(t *testing.T) {
	f := newFixture(t, nil)
	f.take("one")
	if _, err := f.ctl.SealLost(t.Context(), lostOptions); err != nil {
		t.Fatal(err)
	}
	if all, err := f.ctl.List(t.Context()); err != nil || len(all) != 1 {
		t.Errorf("left %+v, %v", all, err)
	}
}

// Nodes that are stopping may complete their final snapshot while an earlier one is being read back.
func TestSealLostNoticesANewerSnapshot(t *testing.T) {
	for _, named := range []string{"", "one"} {
		f := newFixture(t, make([]byte, backup.KeySize))
		f.take("one")
		f.ctl.Bucket = catalog.WithoutKey(f.bucket) // so that the read-back starts with a note
		f.ctl.Progress = progress.New(onWrite(func() { f.take("two") }))
		opts := lostOptions
		opts.Snapshot = named
		_, err := f.ctl.SealLost(t.Context(), opts)
		if want := named != ""; f.sealed() != want || !want && !strings.Contains(fmt.Sprint(err), "snapshot two") {
			t.Errorf("snapshot %q: sealed %v, error %v", named, f.sealed(), err)
		}
	}
}

type onWrite func()

func (f onWrite) Write(p []byte) (int, error) { f(); return len(p), nil }

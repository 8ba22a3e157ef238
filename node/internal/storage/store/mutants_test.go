package store

import (
	"testing"

	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
)

// simulate returns the error of a story that is played in a bubble.
func simulate(t *testing.T, seed uint64, story func(*testing.T) error) (err error) {
	simtest.Run(t, seed, func(t *testing.T) { err = story(t) })
	return err
}

// mustPass plays a story without mutants.
func mustPass(t *testing.T, story func(*testing.T) error) {
	t.Helper()
	if err := simulate(t, 0, story); err != nil {
		t.Error(err)
	}
}

func TestMutantsInStories(t *testing.T) {
	for _, m := range []struct {
		name, symptom string
		story         func(*testing.T) error
	}{
		{"store.SyncBlobs", "is missing or truncated", losePowerAfterEachRow},
		{"store.MoveFirst", "was acknowledged", losePowerAfterEachRow},
		{"store.BlobSum", ".blob is missing", freeTwice},
		{"store.FreedSlot", ".blob is missing", freeBesideAShortEntry},
		{"store.BlobSumFirst", ".blob is missing", losePowerAfterEachRow},
		{"store.SpentLog", "an acknowledged write is lost", stopOnAFullDisk},
		{"store.MoveCurrent", "the record is 1", overwriteDuringCollection},
		{"store.AwaitReaders", ".blob is missing", scanDuringCollection},
		{"base.BaseCurrent", "a purged key holds 1", getDuringDissolve},
		{"base.BaseCurrent", "a purged key holds 1", scanDuringDissolve},
		{"base.BaseKeepNewer", "holds 1, want 2", writeDuringDissolve},
		{"base.BaseAttached", "holds 1, want 0", dropDuringDissolve},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return simulate(t, 0, m.story) }, m.name)
		})
	}
}

func TestMutantsInCrashes(t *testing.T) {
	for _, m := range []struct{ name, symptom string }{
		{"base.BaseSync", ".base is damaged"},
		{"base.BaseListFirst", ".base: file does not exist"},
		{"base.BaseMarker", ", want 0:"},          // a purged key returns
		{"base.BaseAfterPurges", "holds 0, want"}, // a key of the files is hidden
		{"base.BaseCache", "holds 0, want"},       // a key of the files is hidden
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.CatchSeed(t, m.symptom, func(seed uint64) error {
				_, err := playBaseCrashes(t, seed)
				return err
			}, m.name)
		})
	}
}

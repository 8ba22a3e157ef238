package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
)

func TestDiscardKeepsDataThatWasSetAside(t *testing.T) {
	for name, discard := range map[string]func(dir string) error{
		"at once": Discard,
		"after a crash": func(dir string) error {
			if err := os.WriteFile(filepath.Join(dir, discardingName), nil, 0o600); err != nil {
				return err
			}
			return FinishDiscard(dir)
		},
	} {
		dir := t.TempDir()
		for _, sub := range []string{"log/1", "table/1", identityName, "lost+found", supersededName + "/log"} {
			if err := os.MkdirAll(filepath.Join(dir, sub), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := FinishDiscard(dir); err != nil || !HoldsNode(dir) {
			t.Fatalf("%s: a directory that is not being discarded was changed: %v", name, err)
		}
		err := discard(dir)
		left, _ := filepath.Glob(filepath.Join(dir, "*"))
		if want := []string{filepath.Join(dir, "lost+found"), filepath.Join(dir, supersededName)}; err != nil ||
			!slices.Equal(left, want) {
			t.Errorf("%s: %v are left, error %v", name, left, err)
		}
	}
}

// Earlier releases decode the file as a plain FoundingState.
func TestEarlierReleasesRefuseAProvisionalDirectory(t *testing.T) {
	dir := t.TempDir()
	for _, provisional := range []bool{true, false} {
		saved := membership.FoundingState{Founded: &ring.Founding{ClusterID: "c"}, Provisional: provisional}
		if err := FoundingStore(dir).Save(saved); err != nil {
			t.Fatal(err)
		}
		s, err := FoundingStore(dir).Load()
		if err != nil || s.Provisional != provisional || s.Founded.ClusterID != "c" {
			t.Errorf("loaded %+v, %v; saved %+v", s, err, saved)
		}
		_, err = readJSON(filepath.Join(dir, foundingName), new(membership.FoundingState))
		if (err != nil) != provisional {
			t.Errorf("provisional %t: an earlier release gets the error %v", provisional, err)
		}
	}
}

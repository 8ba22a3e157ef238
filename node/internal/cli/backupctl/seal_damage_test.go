package backupctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/backup"
)

// losePacks moves all packs away.
func (f *fixture) losePacks() (putBack func()) {
	packs, away := filepath.Join(f.dir, "packs"), f.t.TempDir()
	if err := os.CopyFS(away, os.DirFS(packs)); err != nil {
		f.t.Fatal(err)
	}
	if err := os.RemoveAll(packs); err != nil {
		f.t.Fatal(err)
	}
	return func() {
		if err := os.CopyFS(packs, os.DirFS(away)); err != nil {
			f.t.Fatal(err)
		}
	}
}

// logWrite adds a key to the log of cluster "d", which has no gap since snapshot "one".
func (f *fixture) logWrite(key string) {
	base, err := backup.Open(f.t.Context(), f.bucket, "one")
	if err != nil {
		f.t.Fatal(err)
	}
	var object backup.LogBuilder
	now, it := time.Now().Add(time.Second), item(key, value)
	object.Add(0, now, it.Key, it.Value)
	_, err = object.Put(f.t.Context(), f.bucket, "d", "n2", now, backup.LogHeader{
		Partitions: 1, Watermarks: []backup.Watermark{{From: base.Cut, To: now, Partitions: []int{0}}},
	})
	if err != nil {
		f.t.Fatal(err)
	}
}

func TestSealLostNeedsConsentToGiveUpADamagedOrigin(t *testing.T) {
	// Each base returns the snapshot that the log extends. The tail deletes user:1.
	bases := map[string]func(f *fixture) string{
		"the origin": func(*fixture) string { return "one" },
		"a fold that refers to the origin": func(f *fixture) string {
			plan, err := f.ctl.workflow().Prepare(f.t.Context(), f.newestGeneration(), nil)
			if err != nil {
				f.t.Fatal(err)
			}
			defer plan.Close()
			point, err := plan.ReadLog(f.t.Context(), false)
			if err == nil {
				err = plan.CheckBase(f.t.Context(), point, false, false)
			}
			if err == nil {
				_, err = point.Fold(f.t.Context(), "fold", nil)
			}
			if err != nil {
				f.t.Fatal(err)
			}
			if v, err := f.ctl.Verify(f.t.Context(), "fold", true); err != nil || len(v.Unrestorable) != 1 {
				f.t.Errorf("verify: %+v, %v", v, err)
			}
			return "fold"
		},
	}
	for baseName, makeBase := range bases {
		for fix, want := range map[string]string{
			"put back": "later tail user:2", "salvage": "later tail", "partial": "later tail",
		} {
			t.Run(baseName+", "+fix, func(t *testing.T) {
				f, ctx, opts := newFixture(t, nil), t.Context(), lostOptions
				f.take("one")
				tail, _ := f.hibernate(1, "c", "tail")
				f.resumeFrom(tail)
				putBack := f.losePacks()
				base := makeBase(f)
				f.logWrite("later")
				_, err := f.ctl.SealLost(ctx, opts)
				if err == nil || !strings.Contains(err.Error(), "kai backup salvage "+base+" --confirm kai") {
					t.Fatalf("want a refusal that names the command, got: %v", err)
				}
				switch fix {
				case "put back":
					putBack()
				case "salvage":
					if err := backup.RequestSalvage(ctx, f.bucket, base, []int{0}); err != nil {
						t.Fatal(err)
					}
				case "partial":
					opts.Partial = true
				}
				sealed, err := f.ctl.SealLost(ctx, opts)
				if err != nil {
					t.Fatal(err)
				}
				if got, err := f.exported(sealed.Snapshot); err != nil || got != want {
					t.Errorf("the snapshot has %q, want %q: %v", got, want, err)
				}
			})
		}
	}
}

func (f *fixture) newestGeneration() *backup.Founded {
	g, _, err := backup.Generations(f.t.Context(), f.bucket, "kai")
	if err != nil {
		f.t.Fatal(err)
	}
	return g
}

package datadir

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/storage/store"
)

type fullUntil time.Time

func (fullUntil) Room() (int64, error) { return 1 << 30, nil }
func (f fullUntil) Stats() store.Stats { return store.Stats{Full: time.Now().Before(time.Time(f))} }

func TestWatchSpaceAnnouncesEachChangeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var announced []bool
		s := fullUntil(time.Now().Add(10 * time.Second))
		err := WatchSpace(ctx, SpaceOptions{
			Usage: NewDisk(t.TempDir(), s).Usage, Stats: s.Stats,
			Moves: 8, Held: func() int { return 0 }, Logger: slog.New(slog.DiscardHandler),
			SetFull: func(full bool) { announced = append(announced, full) },
		})
		if err != nil || !slices.Equal(announced, []bool{true, false}) {
			t.Errorf("%v, %v", announced, err)
		}
	})
}

func TestUsageOfASymlinkedDirectory(t *testing.T) {
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "data")
	mustOpen(t, dir)
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	if got, want := NewDisk(link, fullUntil{}).Usage().Data, allocatedBytes(dir); got != want {
		t.Errorf("%d bytes through the link, %d in the directory", got, want)
	}
}

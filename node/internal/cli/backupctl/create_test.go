package backupctl

import (
	"context"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/test/testwait"
)

// With KAI_BACKUP_KEEP=1, a scheduled snapshot and a prune can follow the requested snapshot between two polls.
func TestRequestedSnapshotOutlastsAPrune(t *testing.T) {
	for name, command := range map[string]func(context.Context, Controller) error{
		"create": func(ctx context.Context, c Controller) error {
			_, err := c.Create(ctx, CreateOptions{Wait: time.Minute})
			return err
		},
		"seal": func(ctx context.Context, c Controller) error {
			_, err := c.Seal(ctx, SealOptions{Confirm: "kai", Wait: time.Minute})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, nil)
			ended := make(chan error, 1)
			go func() { ended <- command(t.Context(), f.ctl) }()
			var begun []string
			testwait.Until(t, "the snapshot is requested", func() bool {
				begun, _, _ = backup.Begun(t.Context(), f.bucket, "c", map[string]bool{}) // after an error, poll again
				return len(begun) > 0
			})
			f.take(begun[0])
			f.take("scheduled")
			keepOne := backup.PruneOptions{Keep: 1, Grace: time.Hour}
			if _, err := backup.Prune(t.Context(), f.bucket, keepOne); err != nil {
				t.Fatal(err)
			}
			if err := <-ended; err != nil {
				t.Fatal(err)
			}
			if cut, err := backup.Pinned(t.Context(), f.bucket); err != nil || !cut.IsZero() {
				t.Errorf("a pin remains after the command: %v, %v", cut, err)
			}
		})
	}
}

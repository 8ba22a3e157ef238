package continuous

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
	"kai/node/console"
)

func TestLogThatHasNotBegunIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		origin   string
		patience time.Duration
	}{
		"the request for the origin hangs": {"origin", 6 * time.Second},
		"there is no snapshot":             {"", 66 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := New(Options{
					Partitions: 1, Origin: c.origin, Interval: time.Second, Logger: slog.New(slog.DiscardHandler),
					Enabled: func() bool { return true }, Newest: func() time.Time { return time.Time{} },
					Bucket: func(ctx context.Context) (*backup.Bucket, error) {
						<-ctx.Done()
						return nil, ctx.Err()
					},
				})
				go func() { _ = l.Run(t.Context()) }()
				time.Sleep(c.patience)
				if s := l.Describe(new(console.Backup)); s.LastError != "" {
					t.Errorf("the log has had no time to begin, but reports %q", s.LastError)
				}
				time.Sleep(2 * time.Second)
				if s := l.Describe(new(console.Backup)); !strings.Contains(s.LastError, errNoBase.Error()) {
					t.Errorf("the log reports %q", s.LastError)
				}
			})
		})
	}
}

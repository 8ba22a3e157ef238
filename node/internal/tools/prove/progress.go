//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"kai/node/internal/base/beat"
)

// progress prints what a run is doing, and copies it to the log.
type progress struct {
	began time.Time

	mu       sync.Mutex
	out, log io.Writer
}

func newProgress(out io.Writer) *progress {
	return &progress{began: time.Now(), out: out, log: io.Discard}
}

// print ignores errors, because a closed terminal or a full disk must not stop the removal.
func (p *progress) print(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = io.WriteString(p.out, text)
	_, _ = io.WriteString(p.log, text)
}

func (p *progress) say(format string, args ...any) {
	seconds := int(time.Since(p.began).Seconds())
	p.print(fmt.Sprintf("%3d:%02d %s\n", seconds/60, seconds%60, fmt.Sprintf(format, args...)))
}

// await polls until pending returns nil. Any error, including a failed request, is a reason to keep waiting. It is
// shown when it changes, and otherwise once a minute.
func (p *progress) await(ctx context.Context, limit time.Duration, pending func() error) error {
	var reason string
	var shown time.Time
	deadline := time.Now().Add(limit)
	for pause := time.Second; ; pause = min(2*pause, 10*time.Second) {
		err := pending()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case time.Now().After(deadline):
			return fmt.Errorf("timed out: %w", err)
		case err.Error() != reason || time.Since(shown) >= time.Minute:
			reason, shown = err.Error(), time.Now()
			p.say("  %s", reason)
		}
		beat.Sleep(ctx, pause)
	}
}

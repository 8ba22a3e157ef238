package badgertable

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"kai/node/internal/lograte"
)

// badgerLogger turns Badger's talk into log records: its Info is about its insides, thus Debug.
type badgerLogger struct {
	log     *slog.Logger
	refused chan error              // see database; nil: nobody's
	step    *atomic.Pointer[func()] // likewise
	said    *lograte.Limiter        // by format; nil disables throttling
	turns   *fileTurns              // nil if compactions take none
}

// complain logs each kind of message at most once a minute. Badger retries a failing compaction twenty times a second
// without end, for example on a file system that has become read-only.
func (l badgerLogger) complain(level slog.Level, message, format string, a []any) {
	if l.said == nil || l.said.Allow(format, time.Minute) {
		l.log.Log(context.Background(), level, message, text(format, a))
	}
}

func (l badgerLogger) Errorf(format string, a ...any) {
	l.complain(slog.LevelError, "badger_error", format, a)
	if strings.HasPrefix(format, "error flushing memtable") && len(a) > 0 {
		err, _ := a[0].(error)
		select {
		case l.refused <- cmp.Or(err, errRefused):
		default:
		}
	}
}

// errRefused stands for what Badger did not say.
var errRefused = errors.New("not flushed")

func (l badgerLogger) Warningf(format string, a ...any) {
	l.complain(slog.LevelWarn, "badger_warning", format, a)
}
func (l badgerLogger) Infof(format string, a ...any) {
	l.log.Debug("badger_info", text(format, a))
	if l.step != nil && flattens(format) {
		if step := l.step.Load(); step != nil {
			(*step)()
		}
	}
}
func (l badgerLogger) Debugf(format string, a ...any) {
	if l.turns != nil && builtFile(format, a) {
		l.turns.take()
	}
}

// keyRanges are the first and the last keys of what Badger fails to compact, byte by byte: logs hold no keys.
var keyRanges = regexp.MustCompile(`(left|right):\[[0-9 ]+\]`)

func text(format string, a []any) slog.Attr {
	return slog.String("text", keyRanges.ReplaceAllString(strings.TrimSpace(fmt.Sprintf(format, a...)), "$1:[…]"))
}

package badgertable

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"kai/node/internal/base/lograte"
)

// badgerLogger turns Badger's messages into log records. They are also its only report of what it does in the
// background, so the logger passes some of them on to the database, on the goroutine that sent them.
type badgerLogger struct {
	log  *slog.Logger
	db   *database        // nil unless start has opened Badger
	said *lograte.Limiter // by format; nil disables throttling
}

// The beginnings of the formats of Badger's messages.
const (
	saidFlushFailed      = "error flushing memtable"
	saidNoMemTable       = "Got error: %v for id"
	saidLogNotDeleted    = "while deleting file: %s"
	saidOpenFailed       = "Received err: %v. Cleaning up"
	saidCompactionFailed = "[Compactor: %d] LOG Compact FAILED"
	saidDeletedTwice     = "MANIFEST delete: table %d has already been removed"
	saidFlattenStep      = "Attempting to compact"
	saidRowsRead         = "[%d] LOG Compact. Added %d keys. Skipped %d keys."
	saidSubcompactionEnd = "Discard stats"
	saidCompactionDone   = "[Compactor: %d] Compaction for level: %d DONE"
)

// complain logs each kind of message at most once a minute, because Badger retries without end.
func (l badgerLogger) complain(level slog.Level, message, format string, a []any) {
	if l.said == nil || l.said.Allow(format, time.Minute) {
		l.log.Log(context.Background(), level, message, text(format, a))
	}
}

func (l badgerLogger) Errorf(format string, a ...any) {
	l.complain(slog.LevelError, "badger_error", format, a)
	switch {
	case l.db == nil:
	case strings.HasPrefix(format, saidFlushFailed):
		l.db.refuse(errorIn(a))
	case strings.HasPrefix(format, saidNoMemTable):
		l.db.noMemTable.Store(new(fmt.Errorf("cannot create a memtable: %w", errorIn(a))))
	case strings.HasPrefix(format, saidLogNotDeleted):
		l.db.removeFlushedLog(fmt.Sprint(a[0]))
	case strings.HasPrefix(format, saidOpenFailed):
		l.db.opts.failure.set(errorIn(a))
	}
}

func (l badgerLogger) Warningf(format string, a ...any) {
	if strings.HasPrefix(format, saidDeletedTwice) { // Badger's own list counts a refused change as made
		return
	}
	l.complain(slog.LevelWarn, "badger_warning", format, a)
	if l.db != nil && strings.HasPrefix(format, saidCompactionFailed) {
		l.db.compactionFailed(errorIn(a))
	}
}

func (l badgerLogger) Infof(format string, a ...any) {
	l.log.Debug("badger_info", text(format, a))
	if l.db != nil && strings.HasPrefix(format, saidFlattenStep) {
		if step := l.db.step.Load(); step != nil {
			(*step)()
		}
	}
}

func (l badgerLogger) Debugf(format string, a ...any) {
	switch {
	case l.db == nil:
	case strings.HasPrefix(format, saidRowsRead):
		kept, _ := a[1].(uint64)
		skipped, _ := a[2].(uint64)
		l.db.compactions.announce(kept, skipped)
		if kept > 0 {
			<-l.db.manifest.diverted // an earlier flush could not be refused for an error that the turn meets
			l.db.turns.take()
		}
	case strings.HasPrefix(format, saidSubcompactionEnd):
		<-l.db.manifest.diverted
	case strings.HasPrefix(format, saidCompactionDone):
		l.db.compactions.ended(true)
	}
}

// errorIn returns the error among the arguments of a message.
func errorIn(a []any) error {
	for _, arg := range a {
		if err, ok := arg.(error); ok {
			return err
		}
	}
	return errors.New("no reason was given")
}

func text(format string, a []any) slog.Attr {
	return slog.String("text", hideKeys(fmt.Sprintf(format, a...)))
}

package fleet

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// journalBytes bounds the log that a run keeps.
const journalBytes = 4 << 20

// journal merges the logs of a run.
type journal struct {
	mu   sync.Mutex
	text []byte
}

// logger returns a logger whose lines start with the seconds since began and with source. It is silent once
// life has ended.
func (j *journal) logger(life context.Context, began time.Time, source string) *slog.Logger {
	return slog.New(slog.NewTextHandler(journalWriter{j, life, began, source}, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		},
	}))
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return string(j.text)
}

type journalWriter struct {
	*journal
	life   context.Context
	began  time.Time
	source string
}

func (w journalWriter) Write(line []byte) (int, error) {
	if w.life.Err() != nil {
		return len(line), nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.text) > journalBytes {
		_, w.text, _ = bytes.Cut(w.text[journalBytes/2:], []byte("\n"))
	}
	w.text = fmt.Appendf(w.text, "%8.3f %-5s %s", time.Since(w.began).Seconds(), w.source, line)
	return len(line), nil
}

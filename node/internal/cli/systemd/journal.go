package systemd

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"regexp"
	"syscall"
)

// IsJournal reports whether f is the stream that JOURNAL_STREAM names. The variable alone does not suffice, because
// processes inherit it when their output goes elsewhere.
func IsJournal(f *os.File, journalStream string) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && journalStream == fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

// recordLevel finds the level of a record of log/slog, as JSON or as text.
var recordLevel = regexp.MustCompile(`^(?:\{"time":"[^"]*","level":"|time=\S+ level=)(DEBUG|INFO|WARN)`)

// priorities are those of syslog(3), by level.
var priorities = map[string]string{"DEBUG": "<7>", "INFO": "<6>", "WARN": "<4>"}

const priorityError = "<3>"

// Journal starts each line with its priority, which the journal removes and records; see sd-daemon(3). A line that is
// not a log record is an error.
type Journal struct{ To io.Writer }

// Write takes whole lines, and passes them on in one write.
func (j Journal) Write(lines []byte) (int, error) {
	var out []byte
	for line := range bytes.Lines(lines) {
		priority := priorityError
		if match := recordLevel.FindSubmatch(line); match != nil {
			priority = priorities[string(match[1])]
		}
		out = append(append(out, priority...), line...)
	}
	if _, err := j.To.Write(out); err != nil {
		return 0, err
	}
	return len(lines), nil
}

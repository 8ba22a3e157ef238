// Package progress reports long-running work on stderr: as a bar with rate and time left on a terminal, and as
// occasional plain lines elsewhere.
package progress

import (
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
)

// lineInterval is the time before the first plain line, and between two lines. Quick commands stay silent.
const lineInterval = 10 * time.Second

// Reporter writes progress and notes. The zero Reporter discards them.
type Reporter struct {
	w        io.Writer
	terminal bool
}

// New returns a Reporter that writes to w.
func New(w io.Writer) Reporter {
	columns := 0
	if f, ok := w.(*os.File); ok {
		_, columns = TerminalSize(f)
	}
	return Reporter{w: w, terminal: columns > 0} // a terminal of unknown width would show no bar
}

// Notef prints a line. Finish any running Task first.
func (r Reporter) Notef(format string, args ...any) {
	if r.w != nil {
		_, _ = fmt.Fprintf(r.w, format+"\n", args...)
	}
}

// Task is one piece of work. It is safe for concurrent use.
type Task struct {
	reporter    Reporter
	title, unit string
	began       time.Time

	mu       sync.Mutex
	bar      *progressbar.ProgressBar
	lastLine time.Time
}

// Start begins a task that is counted in unit, a plural noun. The caller must call Finish.
func (r Reporter) Start(title, unit string) *Task {
	now := time.Now()
	return &Task{reporter: r, title: title, unit: unit, began: now, lastLine: now}
}

// Update reports that done of total units are complete. The total may change between calls.
func (t *Task) Update(done, total int64) {
	if total <= 0 {
		return
	}
	t.report(min(max(done, 0), total), total)
}

// Step is Update with the signature of a progress callback.
func (t *Task) Step(done, total int) { t.Update(int64(done), int64(total)) }

// Count reports that done units of an unknown total are complete.
func (t *Task) Count(done int64) { t.report(done, unknownTotal) }

// unknownTotal makes the bar a spinner.
const unknownTotal = -1

func (t *Task) report(done, total int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.reporter.terminal:
		t.draw(done, total)
	case time.Since(t.lastLine) >= lineInterval:
		t.lastLine = time.Now()
		t.reporter.Notef("%s", t.line(done, total))
	}
}

func (t *Task) line(done, total int64) string {
	rate := float64(done) / time.Since(t.began).Seconds()
	if total == unknownTotal {
		return fmt.Sprintf("%s: %d %s (%.1f/s)", t.title, done, t.unit, rate)
	}
	line := fmt.Sprintf("%s: %d of %d %s", t.title, done, total, t.unit)
	if done == 0 {
		return line
	}
	left := time.Duration(float64(total-done) / rate * float64(time.Second))
	return fmt.Sprintf("%s (%.1f/s, %s left)", line, rate, left.Round(time.Second))
}

func (t *Task) draw(done, total int64) {
	if t.bar == nil || t.bar.IsFinished() && done < total {
		t.bar = progressbar.NewOptions64(total,
			progressbar.OptionSetWriter(t.reporter.w), progressbar.OptionSetDescription(t.title),
			progressbar.OptionShowCount(), progressbar.OptionShowIts(), progressbar.OptionSetItsString(t.unit),
			progressbar.OptionFullWidth(), progressbar.OptionThrottle(100*time.Millisecond),
			progressbar.OptionSetSpinnerChangeInterval(0), // no goroutine redraws it
			progressbar.OptionClearOnFinish(), progressbar.OptionSetRenderBlankState(true))
	}
	if total != unknownTotal && t.bar.GetMax64() != total {
		t.bar.ChangeMax64(total)
	}
	_ = t.bar.Set64(done) // a broken terminal must not fail the work
}

// Finish erases the bar, whether or not the work succeeded.
func (t *Task) Finish() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bar != nil {
		_ = t.bar.Clear()
		t.bar = nil
	}
}

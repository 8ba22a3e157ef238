package badgertable

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime/debug"
)

// crashName is a file of the data directory with what Go says when this process ends by a panic or a fault.
const crashName = "crash"

// lastWords returns the previous process's crash report if it ended inside Badger, and has this one's saved too. A
// compaction that meets an unreadable sector ends the process, and would end the next one within seconds. Each start
// gets the same report until forgetWords, because verifying a large table takes minutes and may be interrupted.
func lastWords(dir string) (inBadger []byte) {
	name := filepath.Join(dir, crashName)
	text, _ := os.ReadFile(name)
	_, blamed, _ := bytes.Cut(text, []byte("[running"))
	blamed, _, _ = bytes.Cut(blamed, []byte("\n\n")) // then come the goroutines that have nothing to do with it
	how := os.O_APPEND
	if !bytes.Contains(blamed, []byte("dgraph-io/badger")) {
		text, how = nil, os.O_APPEND|os.O_TRUNC
	}
	if f, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|how, 0o600); err == nil {
		_ = errors.Join(debug.SetCrashOutput(f, debug.CrashOptions{}), f.Close()) // only the diagnosis is lost
	}
	return text
}

// forgetWords is for when the table has been found whole. If it fails, the next start looks once more.
func forgetWords(dir string) { _ = os.Truncate(filepath.Join(dir, crashName), 0) }

// found is the line that noteFound writes.
func found(file string) []byte { return []byte("\nwhole: " + filepath.Base(file) + "\n") }

// noteFound adds to the crash report that a file is sound, so that a start that is interrupted need not read it again.
func noteFound(dir, file string) {
	if f, err := os.OpenFile(filepath.Join(dir, crashName), os.O_APPEND|os.O_WRONLY, 0); err == nil {
		_, err = f.Write(found(file))
		_ = errors.Join(err, f.Close()) // then it is read again
	}
}

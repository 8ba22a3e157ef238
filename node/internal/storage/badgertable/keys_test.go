package badgertable

import (
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"
)

var secretKey = []byte("r\x00\x01|\"session:secret-secret-secret-secret")

// mustHideKey fails if text shows a part of secretKey in one of the ways in which Badger prints keys.
func mustHideKey(t *testing.T, text, mustStay string) {
	t.Helper()
	for _, verb := range []string{"%s", "%x", "% x", "%v"} {
		if strings.Contains(text, strings.Trim(fmt.Sprintf(verb, []byte("secr")), "[]")) {
			t.Errorf("a key is printed with %s: %s", verb, text)
		}
	}
	if !strings.Contains(text, mustStay) {
		t.Errorf("%q is missing: %s", mustStay, text)
	}
}

func TestMessagesHideKeys(t *testing.T) {
	for _, c := range []struct {
		format string
		key    any
	}{
		{"range:\n%s\n", hex.Dump(secretKey)}, {"range %+v", struct{ left []byte }{secretKey}}, {"Key: %v,", secretKey},
		{"get key: %q", secretKey}, {"key=%q", secretKey}, {"[left=%x, right=%[1]x]", secretKey},
	} {
		var log sharedLog
		l := badgerLogger{log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))}
		for _, say := range []func(string, ...any){l.Infof, l.Warningf, l.Errorf} {
			say(c.format+" in table [7]", c.key)
		}
		mustHideKey(t, log.String(), "in table [7]")
	}
}

// The callers of a table log its errors.
func TestErrorsHideKeys(t *testing.T) {
	lookup := y.Wrapf(syscall.EIO, "get key: %q", secretKey)
	mustHideKey(t, damage(lookup).Error(), syscall.EIO.Error())
	mustHideKey(t, panicked(fmt.Sprint("index: ", secretKey)).Error(), "index")
	_, err := faultless(func(badger.Options) (*badger.DB, error) { return nil, lookup }, badger.Options{})
	mustHideKey(t, err.Error(), syscall.EIO.Error())

	f := failure{done: make(chan struct{})}
	f.set(fmt.Errorf("%w: %w", ErrDamaged, lookup))
	if mustHideKey(t, f.get().Error(), syscall.EIO.Error()); !errors.Is(f.get(), ErrDamaged) {
		t.Errorf("%v is no longer ErrDamaged", f.get())
	}
}

// Badger dumps the keys of files that overlap.
func TestOverlappingFilesHideKeys(t *testing.T) {
	rows := []Row{{Key: secretKey, Value: []byte("value")}}
	err := writeFiles(t, filled(Options{Dir: t.TempDir(), MemTableBytes: 1 << 20}), rows, rows)
	mustHideKey(t, fmt.Sprint(withoutKeys(err)), "Biggest")
}

package memcache

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/record"
)

// A refusal for want of a quorum is immediate. A client that cannot see it loses at most one command per timeout.
func TestAnOutageDoesNotEmptyTheNoreplyBacklog(t *testing.T) {
	const timeout, first = 2 * time.Second, retryFor + 4*time.Second
	for _, c := range []struct {
		name, command string
		outage        time.Duration
		failed        int
	}{
		{"noreply", "incr n 1 noreply;", first, 0},
		{"noreply, lasting", "incr n 1 noreply;", first + 3*timeout, 3},
		{"quiet", "ma n q;", first, 0},
		{"quiet, lasting", "ma n q;", first + 3*timeout, 100}, // this client is told
	} {
		synctest.Test(t, func(t *testing.T) {
			m, began := newModel(), time.Now()
			m.fail = func(op *record.Op) (record.Result, bool) {
				return record.NoQuorum.Result(), op.Kind == record.Incr && time.Since(began) < c.outage
			}
			s := NewServer(Options{Store: m, RequestTimeout: timeout})
			pipeline(s, "set n 0 0 1;0;"+strings.Repeat(c.command, 100)+"quit")
			if got, want := string(m.records["n"].Value), strconv.Itoa(100-c.failed); got != want {
				t.Errorf("%s: %s commands were applied, want %s", c.name, got, want)
			}
		})
	}
}

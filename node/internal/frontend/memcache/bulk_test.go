package memcache

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/record"
)

// nearestSpy is a session that notes whether one replica could have answered a group.
type nearestSpy struct {
	session.Session
	client session.Client
	alone  *bool
}

func (s nearestSpy) Execute(ops []record.Op, results []record.Result) time.Duration {
	*s.alone = *s.alone || s.client.Nearest != nil && s.client.Nearest()
	return s.Session.Execute(ops, results)
}

func TestDataCommandsReadFromAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, o := newUserFile(t, testUsers+"reads cart nearest\n"), permissive(newModel())
		var alone bool
		open := o.Store.Open
		o.Security.Users, o.NearestReads = file.Load, true
		o.Store = session.Opener(func(client session.Client) session.Session {
			return nearestSpy{open(client), client, &alone}
		})
		s := NewServer(o)
		check := func(in string, want bool) {
			t.Helper()
			for _, token := range []string{"cart pw", "app s3cret: #x"} {
				alone = false
				if got := asUser(t, s, token, in); alone != want || !strings.HasSuffix(got, lineEnd) {
					t.Errorf("%q: got %q; one replica could answer: %t", in, got, alone)
				}
			}
		}
		check("gets cart:1\r\n", true)
		check("kai_bulk\r\nget cart:1\r\n", false)
	})
}

func TestBulkReportsWhatIsLeftOfTheLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, _ := limited(t, "connections 10", "requests 500")
		for range 3 {
			pipeTo(t.Context(), t, s).ask(login("cart pw"))
		}
		for token, want := range map[string]string{"cart pw": "OK 7 500\r\n", "app s3cret: #x": "OK 0 0\r\n"} {
			if got := asUser(t, s, token, "kai_bulk\r\n"); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}

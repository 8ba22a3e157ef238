package memcache

import (
	"testing"
	"time"

	"kai/node/internal/test/testwait"
)

func TestOnlyAClientThatWaitsAndClosesHasGivenUp(t *testing.T) {
	const get, set = "get k\r\n", "set k 0 0 1\r\nv\r\n"
	stay := func(*stepped) error { return nil }
	leave := func(s *stepped) error { return s.client.Close() }
	halfClose := func(s *stepped) error { return s.tcp.CloseWrite() }
	reset := func(s *stepped) error {
		_ = s.tcp.SetLinger(0) // Close fails too
		return s.tcp.Close()
	}
	for _, c := range []struct {
		name, transport, request string
		atOnce, later            func(*stepped) error
		gaveUp                   bool
	}{
		{"a get times out", "plaintext", get, stay, leave, true},
		{"a set times out", "plaintext", set, stay, leave, true},
		{"a get times out with a reset", "plaintext", get, stay, reset, true},
		{"a get times out under TLS", "TLS", get, stay, leave, true},
		{"a patient client", "plaintext", get, stay, stay, false},
		{"a script exits at once", "plaintext", set, leave, stay, false},
		{"a script exits with a reset", "plaintext", set, reset, stay, false},
		{"a script exits under TLS", "TLS", set, leave, stay, false},
		{"nc half-closes", "plaintext", get, halfClose, stay, false},
		{"buffered writes and quit", "plaintext", set + "quit\r\n", stay, halfClose, false},
		{"noreply", "plaintext", noreplySet, stay, leave, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newStepped(t, c.transport, nil)
			sendText(t, s.client, c.request)
			for _, act := range []func(*stepped) error{c.atOnce, c.later} {
				if err := act(s); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * minPatience)
			}
			testwait.Until(t, "the request is read", func() bool { s.resume(); return s.caller.Reads > 0 })
			if s.close(); s.timeouts.gaveUp != c.gaveUp {
				t.Errorf("gave up: %t", s.timeouts.gaveUp)
			}
		})
	}
}

func TestSheddingRefusesNothingToAClientThatWaits(t *testing.T) {
	s := newStepped(t, "plaintext", func(o *Options) { o.RequestTimeout = time.Nanosecond })
	s.establish(t)
	s.owner.shedder.shedding.Store(true)
	s.age(t, "get other\r\n"+olderSet)
	if err := s.finish(lineEnd+lineStored, "older"); err != nil {
		t.Error(err)
	}
}

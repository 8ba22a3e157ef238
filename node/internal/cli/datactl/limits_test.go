package datactl

import (
	"strings"
	"testing"
	"time"
)

func TestConnectionsOfAnEarlierReleaseAreCounted(t *testing.T) {
	const refusal = "SERVER_ERROR unavailable (not applied): the user has reached its limit of connections\r\n"
	logins := 0
	s := serve(t, func(words []string) string {
		switch words[0] {
		case "set":
			if logins++; logins > 10 {
				return refusal + hangUp
			}
			return "STORED\r\n"
		case "stats":
			return "STAT kai_version 0.4.0\r\nEND\r\n"
		}
		return "ERROR\r\n"
	})
	s.User, s.Password = "u", "p"
	if got := greet(t, s).allowance; got.connections != 10 || got.senders() != 5 {
		t.Errorf("%+v, with %d senders", got, got.senders())
	}
}

// A node of release 0.4.0 refuses what exceeds the rate, so that one pipeline can take longer than the timeout.
func TestImportOutlastsTheTimeoutWhileItMakesProgress(t *testing.T) {
	t.Parallel()
	const records = 12
	var tokenAt time.Time
	s := serve(t, func([]string) string {
		if time.Now().Before(tokenAt) {
			return "SERVER_ERROR unavailable (not applied): the user has exceeded its requests per second\r\n"
		}
		tokenAt = time.Now().Add(500 * time.Millisecond)
		return "STORED\r\n"
	})
	s.Timeout = 4 * time.Second
	counts, _, err := importText(t, s, strings.Repeat(`{"key":"a","value":""}`+"\n", records), ImportOptions{})
	if err != nil || counts.Stored != records {
		t.Errorf("%+v, %v", counts, err)
	}
}

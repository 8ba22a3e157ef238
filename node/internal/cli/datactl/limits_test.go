package datactl

import (
	"strings"
	"testing"
	"time"
)

// A node may refuse what exceeds the rate, so that one pipeline can take longer than the timeout.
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

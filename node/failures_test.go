package node

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Whoever was told that something failed is counted, once, also where nobody was asked: the only replica is gone.
func TestFailuresAreThoseOfClients(t *testing.T) {
	addrs, stops := runNodes(t, 3, func(int) map[string]string {
		return map[string]string{"KAI_QUORUM": "1:1:1", "KAI_DRAIN_TIMEOUT": "0s", "KAI_REQUEST_TIMEOUT": "200ms"}
	})
	counted := func() (n int) {
		for line := range strings.Lines(ask(t, addrs[0], "stats\r\n")) {
			if value, ok := strings.CutPrefix(line, "STAT kai_unavailable "); ok {
				n, _ = strconv.Atoi(strings.TrimSpace(value))
			}
		}
		return n
	}
	stops[2]()
	before, failed := counted(), 0
	for began, i := time.Now(), 0; failed < 10; i++ {
		if strings.HasPrefix(ask(t, addrs[0], fmt.Sprintf("set key-%d 0 0 1\r\n1\r\n", i)), "SERVER_ERROR unavailable") {
			failed++
		}
		if time.Since(began) > 20*time.Second {
			t.Fatalf("%d of %d commands failed", failed, i)
		}
	}
	if n := counted() - before; n != failed {
		t.Errorf("%d failures, and %d are counted", failed, n)
	}
}

package main

import (
	"strings"
	"testing"
)

// TestClientsMoveIn in node/e2e compares with a real memcached.
func TestCompareIsNeverEqualWithoutMemcached(t *testing.T) {
	environ, other := runDataNode(t, nil), runDataNode(t, nil)["KAI_LISTEN"]
	from := " --from-memcached " + other
	for _, c := range []struct {
		args   string
		code   int
		output string
	}{
		{"", exitUsage, "name each memcached server"},
		{from + from, exitUsage, "twice"},
		{"--from-memcached " + environ["KAI_LISTEN"], exitUsage, "both source and target"},
		{from + " --repair-through tls://" + other, exitUsage, "without TLS"},
		{from, exitFailure, "is not a memcached server"},
		{from + " --json", exitFailure, `"equal": false`},
	} {
		code, out, errs := command(t, environ, nil, strings.Fields("compare "+c.args)...)
		if code != c.code || !strings.Contains(out+errs, c.output) {
			t.Errorf("kai compare %s: exit %d, want %d and %q:\n%s%s", c.args, code, c.code, c.output, out, errs)
		}
	}
}

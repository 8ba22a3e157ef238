//go:build linux

package rig

import "testing"

// TestJudge: which replies a command may get, and what they say about its effect.
func TestJudge(t *testing.T) {
	for _, c := range []struct {
		verb, line string
		want       Fate
	}{
		{"set", "STORED", Definite},
		{"set", "NOT_STORED", Senseless},
		{"set", "EXISTS", Senseless},
		{"set", "", Senseless},
		{"set", "ERROR", Senseless},
		{"set", "12", Senseless},
		{"get", "END", Definite},
		{"get", "STORED", Senseless},
		{"incr", "12", Definite},
		{"incr", "CLIENT_ERROR cannot increment or decrement non-numeric value", Definite},
		{"set", "CLIENT_ERROR cannot increment or decrement non-numeric value", Senseless},
		{"set", "SERVER_ERROR unavailable (not applied): no quorum", NotApplied},
		{"set", "SERVER_ERROR timeout (outcome unknown)", Unknown},
		{"set", "SERVER_ERROR corrupt: checksum", Senseless},
		{"set", "SERVER_ERROR", Senseless},
	} {
		if r := (Command{Verb: c.verb}).Judge(c.line); r.Fate != c.want {
			t.Errorf("%s → %q: fate %d, want %d", c.verb, c.line, r.Fate, c.want)
		}
	}
}

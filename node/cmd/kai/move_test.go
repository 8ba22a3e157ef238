package main

import (
	"strings"
	"testing"
)

// The reads that count are those of a proxy, which has no login.
func TestMoveCheckRefusesNearestReads(t *testing.T) {
	// The source is no memcached, so a check that accepts the reads fails at its next step.
	const accepted, refused = "not a memcached server", "KAI_READS=quorum"
	source := runDataNode(t, nil)["KAI_LISTEN"]
	for _, c := range []struct{ settings, rule, want string }{
		{"KAI_READS=quorum", "", accepted},
		{"KAI_READS=nearest", "", refused},
		{"KAI_READS=quorum KAI_STATS=short", "", accepted},
		{"KAI_READS=nearest KAI_STATS=short", "", refused},
		{"KAI_READS=quorum KAI_AUTH_MODE=optional", "reads app nearest", accepted},
		{"KAI_READS=nearest KAI_AUTH_MODE=optional", "reads app quorum", refused},
		{"KAI_READS=quorum", "reads app quorum", "KAI_AUTH_MODE=optional"},
	} {
		settings, login := map[string]string{}, map[string]string{}
		for setting := range strings.FieldsSeq(c.settings) {
			name, value, _ := strings.Cut(setting, "=")
			settings[name] = value
		}
		if c.rule != "" {
			login["KAI_CLI_AUTH"] = "app:hunter2-long"
			settings["KAI_AUTH_FILE"] = textFile(t, login["KAI_CLI_AUTH"]+"\n"+c.rule+"\n")
		}
		server := runDataNode(t, settings)["KAI_LISTEN"]
		run := func(args string) (int, string) {
			code, _, errs := command(t, login, nil, append(strings.Fields(args), "--server", server)...)
			return code, errs
		}
		if code, errs := run("move plan --library other --from-memcached " + source); code != exitOK {
			t.Fatalf("kai move plan: exit %d: %s", code, errs)
		}
		if code, errs := run("move check --proxy " + source); code != exitFailure || !strings.Contains(errs, c.want) {
			t.Errorf("%s with the rule %q: exit %d, want %q: %s", c.settings, c.rule, code, c.want, errs)
		}
	}
}

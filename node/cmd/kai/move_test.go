package main

import (
	"strings"
	"testing"
)

func TestMoveCheckRefusesNearestReads(t *testing.T) {
	source := runDataNode(t, nil)["KAI_LISTEN"]
	for _, stats := range []string{"full", "short"} {
		for reads, want := range map[string]string{"nearest": "KAI_READS=quorum", "quorum": "not a memcached server"} {
			server := runDataNode(t, map[string]string{"KAI_STATS": stats, "KAI_READS": reads})["KAI_LISTEN"]
			run := func(args string) (int, string) {
				code, _, errs := command(t, nil, nil, append(strings.Fields(args), "--server", server)...)
				return code, errs
			}
			if code, errs := run("move plan --library other --from-memcached " + source); code != exitOK {
				t.Fatalf("kai move plan: exit %d: %s", code, errs)
			}
			// The source is no memcached, so a check that accepts the reads fails at its next step.
			_, errs := run("move check --proxy " + source)
			if !strings.Contains(errs, want) {
				t.Errorf("with %s stats and %s reads: %s", stats, reads, errs)
			}
		}
	}
}

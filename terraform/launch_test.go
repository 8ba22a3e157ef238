package terraform

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// setupFailed starts the messages of the startup script that raise an alarm.
const setupFailed = "instance setup failed"

// TestLaunchHookMatchesReadinessReasons fails when a reason is reworded without the script that waits on it.
func TestLaunchHookMatchesReadinessReasons(t *testing.T) {
	reasons := regexp.MustCompile(`\$reasons == \*'([^']+)'`).FindAllStringSubmatch(read(t, "aws/user-data.sh.tftpl"), -1)
	if len(reasons) != 4 {
		t.Fatalf("found the reasons %q, want two for snapshots, one for replicas and one for recoveries", reasons)
	}
	source := nodeSource(t)
	for _, m := range reasons {
		if !regexp.MustCompile(`(Sprintf|Progress)\(\s*"[^"\n]*` + regexp.QuoteMeta(m[1])).MatchString(source) {
			t.Errorf("the startup script waits while /readyz says %q, which no node does", m[1])
		}
	}
}

// checkLaunchHook runs the AWS startup script beside a node that gives one answer for some hours, and then another.
func checkLaunchHook(t *testing.T, script string) {
	const (
		loading   = `echo "not ready: this node is loading snapshot s: 1 records" >&2; exit 3`
		loaded    = `echo "not ready: this node is waiting for the other nodes to load it" >&2; exit 3`
		receiving = `echo "not ready: this node is waiting until 8 of 16 partitions have their replicas again" >&2; exit 3`
		broken    = `echo "not ready: this node cannot load snapshot s" >&2; exit 3`
		awaiting  = `echo "not ready: unless they return, unattended recovery continues from the bucket" >&2; exit 3`
		ready     = `exit 0`
		settled   = `{"under_replicated":{"partitions":0},"moving":0,"planned":0,}`
	)
	for _, c := range []struct {
		name, first, then string
		hours, endsInHour int
		result            string
		alarm             bool
	}{
		{"a long load", loading, ready, 3, 3, "CONTINUE", false},
		{"a long load on another node", loaded, ready, 2, 2, "CONTINUE", false},
		{"a long wait for a recovery", awaiting, ready, 1, 1, "CONTINUE", false},
		{"a long transfer", receiving, ready, 5, 5, "CONTINUE", false},
		{"a transfer that outlasts the hook", receiving, ready, 100, 47, "CONTINUE", true},
		{"a node that fails after it was ready", "echo >$CLOCK.moving", broken, 1, 47, "CONTINUE", true},
		{"a load that fails", loading, broken, 2, 2, "ABANDON", true},
	} {
		docker := fmt.Sprintf(`case "$*" in
			*healthcheck) read -r now <"$CLOCK"; if [ "$now" -lt %d ]; then %s; else %s; fi;;
			*" ring "*) [ -e "$CLOCK.moving" ] || echo '%s';;
			login*) cat >/dev/null;;
			esac`, c.hours*3600, c.first, c.then, settled)
		// The first attempt to complete the hook fails.
		aws := `case "$*" in *complete-lifecycle*) [ -e "$CLOCK.tried" ] || { touch "$CLOCK.tried"; exit 1; };; esac; `
		root, called, err := run(t, script, map[string]string{"docker": docker, "aws": aws + standIns["aws"]})
		check(t, err)
		if n := strings.Count(called, "--lifecycle-action-result "+c.result); n != 2 {
			t.Errorf("%s: %d attempts to complete the hook with %s, want 2", c.name, n, c.result)
		}
		if messages := reported(t, called); strings.Contains(messages, setupFailed) != c.alarm {
			t.Errorf("%s: reported %q", c.name, messages)
		}
		// An abandoned node also drains, for a time that depends on scheduling.
		seconds, err := strconv.Atoi(strings.TrimSpace(read(t, filepath.Join(root, "clock"))))
		if hour := seconds / 3600; err != nil || hour < c.endsInHour || hour > c.endsInHour && c.result != "ABANDON" {
			t.Errorf("%s: the hook ended in hour %d (%v), want %d", c.name, hour, err, c.endsInHour)
		}
		if beats, want := strings.Count(called, "action-heartbeat"), c.endsInHour*3600/1800; beats < want {
			t.Errorf("%s: %d heartbeats, want at least %d", c.name, beats, want)
		}
	}
}

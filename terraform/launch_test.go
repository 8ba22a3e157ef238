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

// checkLaunchHook runs the AWS startup script beside a node that gives one answer for some hours, and then another.
func checkLaunchHook(t *testing.T, script string) {
	// The exit codes of kai settled.
	const settled, broken, unsettled, receiving = 0, 3, 5, 6
	for _, c := range []struct {
		name                    string
		first, then, partitions int // it holds the partitions at first, and later does not answer kai ring
		hours, endsInHour       int
		result                  string
		alarm                   bool
	}{
		{"a long load", receiving, settled, 0, 3, 3, "CONTINUE", false},
		{"a long rebalancing", unsettled, settled, 8, 5, 5, "CONTINUE", false},
		{"a load that stands still", receiving, settled, 0, 1, 1, "CONTINUE", true},
		{"a rebalancing that stands still", unsettled, settled, 8, 1, 1, "CONTINUE", true},
		{"a transfer that outlasts the hook", receiving, settled, 8, 100, 47, "CONTINUE", true},
		{"a node that fails after it was ready", unsettled, broken, 0, 1, 47, "CONTINUE", true},
		{"a node with replicas that is not ready", broken, settled, 8, 2, 2, "CONTINUE", true},
		{"a node that fails after it got replicas", receiving, broken, 8, 1, 47, "CONTINUE", true},
		{"a load that fails", receiving, broken, 0, 2, 2, "ABANDON", true},
	} {
		progress := "$now"
		if strings.HasSuffix(c.name, "stands still") {
			progress = "0"
		}
		docker := fmt.Sprintf(`read -r now <"$CLOCK"; case "$*" in
			*healthcheck) echo "it has loaded %[5]s bytes"; exit 1;;
			*settled) [ "$now" -lt %[1]d ] && exit %[2]d; exit %[3]d;;
			*" ring "*) [ "$now" -lt %[1]d ] &&
				echo '{"node_id": "a", "nodes": [{"id": "a", "partitions": %[4]d}, {"id": "b", "partitions": 16}],
					"transfer": {"bytes": '$((%[5]s * %[4]d))'}}';;
			login*) cat >/dev/null;;
			esac`, c.hours*3600, c.first, c.then, c.partitions, progress)
		// The first attempt to complete the hook fails.
		aws := `case "$*" in *complete-lifecycle*) [ -e "$CLOCK.tried" ] || { touch "$CLOCK.tried"; exit 1; };; esac; `
		root, called, err := run(t, script, map[string]string{"docker": docker, "aws": aws + standIns["aws"]})
		if (err != nil) != (c.result == "ABANDON") {
			t.Errorf("%s: the script ended with %v", c.name, err)
		}
		if n := strings.Count(called, "--lifecycle-action-result "+c.result); n != 2 {
			t.Errorf("%s: %d attempts to complete the hook with %s, want 2", c.name, n, c.result)
		}
		if messages := reported(t, called); strings.Contains(messages, setupFailed) != c.alarm {
			t.Errorf("%s: reported %q", c.name, messages)
		}
		n, ready := strings.Count(called, "elbv2 register-targets"), c.first == unsettled
		if n > 1 || (n == 1) != ready {
			t.Errorf("%s: the instance has registered itself with the load balancer %d times", c.name, n)
		}
		seconds, err := strconv.Atoi(strings.TrimSpace(read(t, filepath.Join(root, "clock"))))
		if hour := seconds / 3600; err != nil || hour != c.endsInHour {
			t.Errorf("%s: the hook ended in hour %d (%v), want %d", c.name, hour, err, c.endsInHour)
		}
		if beats, want := strings.Count(called, "action-heartbeat"), c.endsInHour*3600/1800; beats < want {
			t.Errorf("%s: %d heartbeats, want at least %d", c.name, beats, want)
		}
	}
}

// checkFullDisks requires that another node's full disk holds no launch, while one that is too small does.
func checkFullDisks(t *testing.T, script string) {
	function := regexp.MustCompile(`(?ms)^settled\(\) \{$.*?^\}$`).FindString(script)
	for reason, want := range map[string]string{"full": "0", "no_room": "5"} {
		docker := `echo "kai: not settled (` + reason + `): why" >&2; exit 5`
		root, _, err := run(t, function+"\nsettled; printf $? >/etc/kai/code", map[string]string{"docker": docker})
		check(t, err)
		if got := read(t, filepath.Join(root, "etc/kai/code")); got != want {
			t.Errorf("%s: the verdict is %s, want %s", reason, got, want)
		}
	}
}

// checkFailedLaunches requires that a mistake ends the launch within two minutes of the script's own waiting. Terraform
// cannot start the refresh that corrects it before then.
func checkFailedLaunches(t *testing.T, script string) {
	const login = `[ "$1" != login ] || cat >/dev/null; `
	for advice, commands := range map[string]map[string]string{
		"check secrets":             {"aws": `[ "$1" != secretsmanager ]`},
		"pulling 123456789012.dkr.": {"docker": login + `[ "$1" != pull ]`},
		// The node refuses a setting, and each restart takes five seconds.
		"keeps exiting": {"docker": login + `[ "$1" != exec ]`, "systemctl": `echo $(($(cat "$CLOCK") / 5))`},
		// The node has another secret than its peers.
		"cannot join": {"docker": login + `[ "$1" != exec ] || exit 7`},
	} {
		commands["sleep"] = strings.Replace(standIns["sleep"], " * 60", "", 1)
		root, called, _ := run(t, script, commands)
		contains(t, reported(t, called), setupFailed, advice)
		contains(t, called, "--lifecycle-action-result ABANDON")
		seconds, err := strconv.Atoi(strings.TrimSpace(read(t, filepath.Join(root, "clock"))))
		if err != nil || seconds > 120 || strings.Contains(called, "CONTINUE") {
			t.Errorf("%s: the launch ended after %d s (%v):\n%s", advice, seconds, err, called)
		}
	}
}

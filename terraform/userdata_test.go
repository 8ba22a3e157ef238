package terraform

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// checkUserData runs the startup script of AWS instances, with stand-ins for the commands that need a cloud or change
// the machine. Kai must accept the resulting settings, and the script must complete the lifecycle hook.
func checkUserData(t *testing.T, p plan) {
	if runtime.GOOS != "linux" {
		t.Skip("the startup script needs Linux")
	}
	if _, err := exec.LookPath("jq"); err != nil {
		missing(t, "jq")
	}
	kai := buildKai(t)
	script := func(disk, group string) string {
		address := fmt.Sprintf("module.user_data[%q].aws_launch_template.node[%q]", disk, group)
		text, err := base64.StdEncoding.DecodeString(p.value(t, address, "user_data"))
		if err != nil || len(text) == 0 || len(text) > 16<<10 {
			t.Fatalf("%s: %d bytes of user data (%v); EC2 accepts 16 KiB", address, len(text), err)
		}
		return string(text)
	}
	// With N = 3, a single node stands for a cluster that has resumed with one instance.
	for disk, n := range map[string]int{"volume": 1, "instance_store": 3} {
		ask := kai + ` "$@" --admin ` + singleNode(t, kai, n)
		start(t, kai, ask, script(disk, "main"), "main", "900s")
		start(t, kai, ask, script(disk, "spot"), "spot", "100s")
	}
	main := script("volume", "main")

	for _, reply := range []string{"exit 254", "echo", "echo None"} {
		_, called, err := run(t, main, map[string]string{"aws": `case "$*" in *get-secret-value*) ` + reply + `;; esac`})
		if err == nil || strings.Contains(called, "enable --now kai") {
			t.Errorf("the node starts although reading its secrets does %q: %v\n%s", reply, err, called)
		}
		contains(t, reported(t, called), "check secrets", setupFailed)
	}

	checkFailedLaunches(t, main)
	checkLaunchHook(t, main)
	checkFullDisks(t, main)

	_, called, _ := run(t, main, map[string]string{"blkid": "echo formatted", "systemctl": "exit 1"})
	if strings.Contains(called, "mkfs") || !strings.Contains(called, "\nmount ") {
		t.Errorf("a restored data volume must be mounted and not formatted:\n%s", called)
	}
}

// reported returns the messages that the script sent to CloudWatch Logs.
func reported(t *testing.T, called string) (messages string) {
	t.Helper()
	for _, m := range regexp.MustCompile(`--log-events (.*)`).FindAllStringSubmatch(called, -1) {
		var events [1]struct{ Message string }
		check(t, json.Unmarshal([]byte(m[1]), &events))
		messages += events[0].Message + "\n"
	}
	return messages
}

// singleNode runs a cluster of one node that wants n replicas until the test ends, and returns its admin address.
func singleNode(t *testing.T, kai string, n int) (admin string) {
	t.Helper()
	pid := os.Getpid() // selects a loopback address that no other process uses
	ip := fmt.Sprintf("127.%d.%d.%d", 128+pid>>16, pid>>8&255, pid&255)
	port := func(last int) string { return fmt.Sprintf("%s:%d", ip, 11200+10*n+last) }
	admin = port(4)
	node := exec.CommandContext(t.Context(), kai, "node")
	node.Env = []string{
		fmt.Sprintf("KAI_QUORUM=%d:%d:%[2]d", n, n/2+1), "KAI_PARTITIONS=16", "KAI_CACHE_BYTES=0",
		"KAI_DATA_DIR=" + t.TempDir(), "KAI_LISTEN=" + port(1), "KAI_PEER_LISTEN=" + port(2),
		"KAI_GOSSIP_LISTEN=" + port(3), "KAI_ADMIN_LISTEN=" + admin,
	}
	check(t, node.Start())
	t.Cleanup(func() { _ = node.Wait() }) // the test's context has killed it
	wait := exec.CommandContext(t.Context(), kai, "settled", "--wait", "1m", "--admin", admin)
	if out, err := wait.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return admin
}

// standIns are commands that write what they are called with into $CALLS. %s is where the script's files are.
var standIns = map[string]string{
	"docker":     `[ "$1" = exec ] && exit 0; [ "$1" = login ] && cat >/dev/null; exit 0`,
	"aws":        `case "$*" in *get-secret-value*) ` + secretStore + `;; *get-login-password*) echo password;; esac`,
	"dnf":        `exit 0`,
	"systemctl":  `exit 0`,
	"curl":       `case "$*" in *api/token*) echo token;; *instance-id*) echo i-0123456789abcdef0;; *local-ipv4) echo 198.51.100.4;; esac`,
	"blkid":      `[ "$1" = -s ] && echo 11111111-2222-3333-4444-555555555555 && exit 0; exit 2`,
	"mkfs.xfs":   `exit 0`,
	"mkfs.ext4":  `exit 0`,
	"resize2fs":  `exit 1`, // which must not keep a node from starting
	"iptables":   `exit 0`,
	"install":    `for last; do :; done; mkdir -p "$last"`,
	"mount":      `exit 0`,
	"mountpoint": `exit 1`,
	"chown":      `exit 0`,
	"journalctl": `exit 0`,
	// Time passes only in sleep, 60 times faster than requested.
	"sleep": `read -r now <"$CLOCK"; echo $((now + $1 * 60)) >"$CLOCK.$$"; mv "$CLOCK.$$" "$CLOCK"`,
	"date":  `cat "$CLOCK"`,
}

// run runs a script with the stand-ins, of which others replace some, and returns where its files are, and what it called.
func run(t *testing.T, script string, others map[string]string) (root, called string, err error) {
	t.Helper()
	root = t.TempDir()
	for _, dir := range []string{"bin", "etc/systemd/system", "etc/kai", "var/lib", "dev/disk/by-id", "proc"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	calls := filepath.Join(root, "calls")
	write(t, root, "calls", "")
	write(t, root, "clock", "1\n")
	for name, body := range standIns {
		if other, ok := others[name]; ok {
			body = other
		}
		if err := os.WriteFile(filepath.Join(root, "bin", name), fmt.Appendf(nil, "#!/bin/sh\necho \"%s $*\" >>%s\n%s\n", name, calls, body), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, file := range []string{"etc/fstab", "dev/sdf", "dev/disk/by-id/nvme-Amazon_EC2_NVMe_Instance_Storage_AWS0123"} {
		if err := os.WriteFile(filepath.Join(root, file), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// Paths of the machine become those of the test's own; in what the script writes, too.
	script = regexp.MustCompile(`(/etc/|/var/lib/kai|/mnt/|/dev/sdf|/dev/disk)`).ReplaceAllString(script, root+"$1")
	cmd := exec.CommandContext(t.Context(), "bash", "-c", script)
	cmd.Env = []string{"PATH=" + filepath.Join(root, "bin") + ":" + os.Getenv("PATH"), "CLOCK=" + root + "/clock"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, out)
	}
	all, unread := os.ReadFile(calls)
	if unread != nil {
		t.Fatal(unread)
	}
	return root, string(all), err
}

func start(t *testing.T, kai, ask, script, group, drain string) {
	t.Helper()
	// Ready, but at the first look partitions still move.
	asked := filepath.Join(t.TempDir(), "asked")
	docker := `if [ "$1" = exec ]; then shift 3; [ -e ` + asked + ` ] || { touch ` + asked + `; exit 5; }; ` +
		ask + `; exit; fi; ` + standIns["docker"]
	root, called, err := run(t, script, map[string]string{"docker": docker})
	if err != nil {
		t.Fatalf("%s: user data fails: %v", group, err)
	}
	if strings.Count(called, "aws autoscaling record-lifecycle-action-heartbeat") != 1 || strings.Count(called, "docker exec kai /kai settled") != 2 {
		t.Errorf("%s: the instance goes into service while partitions move, or does not once none does:\n%s", group, called)
	}
	for _, want := range []string{"mkfs.xfs " + root + "/dev/", "docker pull -q 123456789012.dkr.ecr.eu-west-1.amazonaws.com/kai:v1", "docker login ",
		"aws ecr get-login-password --region eu-west-1", "systemctl enable --now kai",
		"--auto-scaling-group-name shop-kai-" + group + " --lifecycle-hook-name ready --instance-id i-0123456789abcdef0 --lifecycle-action-result CONTINUE"} {
		if !strings.Contains(called, want) {
			t.Errorf("%s: not called: %s, but\n%s", group, want, called)
		}
	}
	unit, err := os.ReadFile(filepath.Join(root, "etc/systemd/system/kai.service"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"Restart=on-failure\n", "ExecStop=-", "--read-only --cap-drop ALL ", "--network host ", "mode=non-blocking", "awslogs-stream=i-0123456789abcdef0"} {
		if !bytes.Contains(unit, []byte(want)) {
			t.Errorf("%s: the service lacks %q:\n%s", group, want, unit)
		}
	}
	settings, out := checkSecrets(t, kai, root, "etc/kai/kai.env", called)
	for _, want := range []string{
		"\nKAI_DRAIN_TIMEOUT=" + drain + "\n", "\nKAI_HIBERNATE=true\n", "\nKAI_BACKUP_CONTINUOUS=5s\n",
		"\nKAI_BOOTSTRAP_EXPECT=6\n", // founders of both groups
	} {
		if !strings.Contains(settings, want) {
			t.Errorf("%s: no %q in\n%s", group, want, settings)
		}
	}
	for _, want := range []string{"s3://snapshots-of-test?region=eu-central-1&prefix=shop/", "aws:tag=kai-cluster=shop"} {
		if !strings.Contains(out, want) {
			t.Errorf("%s: kai config does not show %s:\n%s", group, want, out)
		}
	}
}

//go:build linux && (amd64 || arm64)

package trials

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/cgroup"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// trialUsers is the user file. Other clients do not log in.
const trialUsers = "auditor:" + trialPassword + "\nreads auditor quorum\n"

const trialPassword = "correct-horse-battery-staple"

// deploy prepares everything that the plan's deployment needs. It starts no node.
func (tr *trial) deploy(t *testing.T) {
	size, _ := strconv.Atoi(cmp.Or(tr.plan.value("nodes"), "1"))
	(&rig.Network{T: t}).Need("ip", "link", "set", "lo", "up")
	spares := 1
	if tr.plan.has("full-disks=add-nodes") {
		spares = mostFullDisks
	}
	tr.Cluster, tr.host = rig.Prepare(t, size+spares+1), "127.0.0.1" // with a neighbor in the bucket
	if tr.plan.has("power-cut") {
		tr.shareMounts()
	}
	if tr.plan.has("wired") {
		tr.links, tr.host = rig.Wire(t, tr.Cluster), "10.213.0.254"
		tr.set(rig.WiredSecret) // also for the commands
	}
	if tr.plan.has("delay-jumps") {
		tr.delayLinks()
	}
	tr.set(strings.Fields(baseSettings)...)
	for _, o := range tr.plan.options {
		tr.set(strings.Fields(o.env)...)
	}
	users := trialUsers
	if tr.plan.has("limits") {
		users += tenantRules
	}
	rig.ReplaceFile(t, filepath.Join(tr.Dir, "users"), users)
	tr.set("KAI_AUTH_FILE="+filepath.Join(tr.Dir, "users"), fmt.Sprint("KAI_BOOTSTRAP_EXPECT=", size))
	for word, setting := range map[string]string{
		"secret": "KAI_CLUSTER_SECRET=" + newSecret(), "key": "KAI_BACKUP_KEY=" + newSecret(),
		"hold-version": fmt.Sprint("KAI_HOLD_CLUSTER_VERSION=", rig.ReleasedVersion),
	} {
		if tr.plan.has(word) {
			tr.set(setting)
		}
	}
	if !tr.plan.has("sleep") {
		tr.set("KAI_DISCOVERY=file:" + filepath.Join(tr.Dir, "seeds"))
	}
	if tr.plan.has("traces") {
		tr.set("OTEL_EXPORTER_OTLP_ENDPOINT="+tr.serve(&tr.traces), "OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf")
	}
	if tr.plan.has("bucket") {
		tr.createBucket()
	}
	var members []*member
	for i, n := range tr.Nodes[:size+spares] {
		members = append(members, tr.newMember(n, i))
	}
	tr.spare, tr.moreSpares = members[size], members[size+1:]
	tr.setMembers(members[:size])
	tr.startIntermediaries(members)
	if tr.plan.has("group") { // its first instance takes the place of these members, which never start
		tr.createGroup(size)
	}
}

func newSecret() string {
	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // it cannot fail
	return base64.StdEncoding.EncodeToString(secret)
}

func (tr *trial) newMember(n *rig.Node, index int) *member {
	t := tr.T
	tr.mountDisk(n)
	m := &member{Node: n, namespace: &rig.Node{IP: n.IP, Wrap: n.Wrap}, binary: os.Getenv("KAI_E2E_BIN")}
	if tr.plan.has("upgrade") {
		m.binary = rig.Released(t)
	}
	if tr.plan.has("zones") {
		m.own = []string{fmt.Sprint("KAI_ZONE=zone-", index%3), fmt.Sprint("KAI_WEIGHT=", 1+index%2)}
	}
	if tr.plan.has("sleep") {
		listener, err := net.Listen("tcp", n.Client())
		tr.Check(err)
		n.PassSocket(t, listener.(*net.TCPListener))
		m.own = append(m.own, "LISTEN_FDS=1")
	}
	if tr.plan.has("power-cut") {
		tr.giveBootID(m)
	}
	if tr.plan.has("confined") {
		group, err := cgroup.LimitMemory(fmt.Sprint("kai-trial-", os.Getpid(), "-", n.Name), 256<<20)
		if err != nil {
			t.Skipf("SKIPPED: this machine cannot limit memory with a cgroup: %v", err)
		}
		t.Cleanup(func() { _ = group.Remove() })
		join := []string{"sh", "-c", `echo $$ >"$0" && exec "$@"`, filepath.Join(string(group), "cgroup.procs")}
		n.Wrap = slices.Concat(join, n.Wrap)
	}
	return m
}

// serve runs an HTTP server that the nodes reach, and returns its URL.
func (tr *trial) serve(handler http.Handler) string {
	listener, err := net.Listen("tcp", tr.host+":0")
	tr.Check(err)
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }()
	tr.T.Cleanup(func() { _ = server.Close() })
	return "http://" + listener.Addr().String()
}

// startIntermediaries runs HAProxy and twemproxy with the recipes of the manual.
func (tr *trial) startIntermediaries(members []*member) {
	t := tr.T
	if !tr.plan.has("balancer") {
		return
	}
	tr.balancer = "127.0.0.2:11211"
	recipe := strings.ReplaceAll(rig.Printed(t, "load-balancers.md", "haproxy"), "bind :", "bind 127.0.0.2:")
	servers := ""
	for _, m := range members {
		servers += fmt.Sprintf("  server %s %s\n", m.Name, m.Client())
	}
	recipe = regexp.MustCompile(`(  server node.*\n)+`).ReplaceAllString(recipe, servers)
	rig.StartServer(t, tr.balancer, rig.NeedsTool(t, "haproxy", "haproxy"), "-db", "-f", rig.SavedRecipe(t, recipe))
	if tr.plan.has("proxy") {
		tr.proxy = "127.0.0.1:11211"
		recipe = strings.Replace(rig.Printed(t, "load-balancers.md", "yaml"), "kai:11211", tr.balancer, 1)
		rig.StartServer(t, tr.proxy, rig.NeedsTool(t, "nutcracker", "nutcracker"), "-c", rig.SavedRecipe(t, recipe))
	}
}

// set changes settings of the nodes, from their next start on, and of commands. It ignores names without a value.
func (tr *trial) set(settings ...string) {
	tr.change(func() {
		for _, setting := range settings {
			if name, _, found := strings.Cut(setting, "="); found {
				others := slices.DeleteFunc(tr.settings, func(s string) bool { return strings.HasPrefix(s, name+"=") })
				tr.settings = append(others, setting)
			}
		}
	})
}

func (tr *trial) setting(name string) (value string) {
	tr.change(func() {
		for _, setting := range tr.settings {
			if rest, found := strings.CutPrefix(setting, name+"="); found {
				value = rest
			}
		}
	})
	return value
}

// knownSettings has the result of kai config for each binary.
var knownSettings sync.Map

// settingsFor returns the current settings, without those that a binary is too old to know.
func (tr *trial) settingsFor(binary string) (settings []string) {
	known, found := knownSettings.Load(binary)
	if !found {
		cmd := exec.Command(binary, "config", "-o", "json")
		cmd.Env = rig.Foreign(os.Environ())
		out, err := cmd.Output()
		tr.must(err)
		known = string(out)
		knownSettings.Store(binary, known)
	}
	tr.change(func() { settings = slices.Clone(tr.settings) })
	return slices.DeleteFunc(settings, func(setting string) bool {
		name, _, _ := strings.Cut(setting, "=")
		return strings.HasPrefix(name, "KAI_") && !strings.Contains(known.(string), strconv.Quote(name))
	})
}

// kaiRun is one run of a command.
type kaiRun struct {
	command string // one of trialCommands
	args    []string
	env     []string
	stdin   string
	quiet   bool

	code           int
	stdout, stderr string
	judge.Period
}

// commandLimit is how long any command may take.
const commandLimit = 150 * time.Second

// kai runs a command against one of the members.
func (tr *trial) kai(command string, args ...string) kaiRun {
	return tr.execute(kaiRun{command: command, args: args})
}

func (tr *trial) execute(r kaiRun) kaiRun {
	if !slices.Contains(trialCommands, r.command) {
		tr.must(fmt.Errorf("add %q to trialCommands", r.command))
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandLimit)
	defer cancel()
	binary, target := os.Getenv("KAI_E2E_BIN"), tr.anyRunning()
	cmd := exec.CommandContext(ctx, binary, append(strings.Fields(r.command), r.args...)...)
	cmd.Env = slices.Concat(rig.Foreign(os.Environ()), tr.settingsFor(binary),
		[]string{"KAI_ADMIN_LISTEN=" + target.Admin(), "KAI_LISTEN=" + target.Client()}, r.env)
	var stdout, stderr strings.Builder
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(r.stdin), &stdout, &stderr
	r.From = tr.now()
	if err := cmd.Run(); !errors.As(err, new(*exec.ExitError)) {
		tr.must(err)
	}
	r.To, r.code, r.stdout, r.stderr = tr.now(), cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()
	if !r.quiet {
		tr.logf("through node %s, %v", target.Name, r)
	}
	if strings.Contains(r.stderr, "\ngoroutine ") {
		tr.report(ruleCrash, "kai "+r.command, r.stderr)
	}
	return r
}

func (r kaiRun) String() string {
	last := r.stderr[max(0, len(r.stderr)-2000):]
	return fmt.Sprintf("kai %s %s exits with %d after %.1f s: %.300s %s", r.command, strings.Join(r.args, " "), r.code,
		(r.To - r.From).Seconds(), strings.Join(strings.Fields(r.stdout[:min(len(r.stdout), 600)]), " "), last)
}

// decode reads the JSON output of a command that has succeeded.
func (tr *trial) decode(r kaiRun, into any) {
	if err := json.Unmarshal([]byte(r.stdout), into); err != nil {
		tr.giveUp(ruleReplies, "%v: %v", r, err)
	}
}

// traceCollector receives what the nodes export, and remembers whether it had a key or a value.
type traceCollector struct {
	mu    sync.Mutex
	leaks []string
}

func (c *traceCollector) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var body bytes.Buffer
	_, _ = io.Copy(&body, r.Body) // a part is searched too
	if found := judge.EncodingsOfKeys(body.Bytes()); len(found) > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.leaks = append(c.leaks, fmt.Sprint(r.URL.Path, " as ", found))
	}
}

// take returns the leaks since the last call.
func (c *traceCollector) take() (leaks []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	leaks, c.leaks = c.leaks, nil
	return leaks
}

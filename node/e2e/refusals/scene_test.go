//go:build linux

package refusals

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"kai/node/internal/test/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }

// phrases are parts of a message, all of which it must contain.
type phrases []string

// says names the refusal that a test expects. TestEveryRefusalIsFollowed reads these calls: the first phrase must be a
// literal that occurs in the product's source of the message.
func says(parts ...string) phrases { return parts }

func (p phrases) check(message string) error {
	for _, part := range p {
		if !strings.Contains(message, part) {
			return fmt.Errorf("the message lacks %q: %s", part, message)
		}
	}
	return nil
}

// scene is a cluster with the data that it has acknowledged.
type scene struct {
	*rig.Cluster
	node *rig.Node         // the one that refuses
	want map[string]string // the value is empty for a deleted key
}

// prepare returns nodes that have not started yet.
func prepare(t *testing.T, nodes int, env ...string) *scene {
	t.Helper()
	c := rig.Prepare(t, nodes, append([]string{"KAI_PARTITIONS=8", "KAI_MEMORY_LIMIT=256MiB"}, env...)...)
	c.Configure(nodes)
	return &scene{Cluster: c, node: c.Nodes[nodes-1], want: map[string]string{}}
}

// serving returns a running cluster that has data.
func serving(t *testing.T, nodes int, env ...string) *scene {
	t.Helper()
	s := prepare(t, nodes, env...)
	s.MustStart(s.Nodes...)
	s.write()
	return s
}

// stopped is serving, after s.node has stopped.
func stopped(t *testing.T, nodes int, env ...string) *scene {
	t.Helper()
	s := serving(t, nodes, env...)
	s.stop()
	return s
}

// onOneAndThree runs a test on a single node and on a cluster.
func onOneAndThree(t *testing.T, test func(t *testing.T, nodes int)) {
	rig.Wanted(t)
	t.Run("single node", func(t *testing.T) { test(t, 1) })
	t.Run("three nodes", func(t *testing.T) { test(t, 3) })
}

func (s *scene) stop() {
	s.T.Helper()
	s.Check(s.node.End(syscall.SIGTERM, 2*rig.Slow)) // it may take a final snapshot
}

// set changes settings of s.node for all later starts.
func (s *scene) set(env ...string) { s.node.Env = slices.Concat(s.node.Env, env) }

// write adds keys, and replaces and deletes some of the previous call's, so that an older state cannot pass for intact.
func (s *scene) write() {
	s.T.Helper()
	const count = 30
	first := len(s.want)
	for i := first; i < first+count; i++ {
		s.put(fmt.Sprint("key", i), fmt.Sprint("value", i))
	}
	s.put(fmt.Sprint("key", first), strings.Repeat("large", 2000))
	for i := max(first-count, 0) + 1; i < max(first-count, 0)+10; i++ {
		s.put(fmt.Sprint("key", i), strings.Repeat("replaced", i%2))
	}
}

// put stores a value through the first node that runs. An empty value deletes the key.
func (s *scene) put(key, value string) {
	s.T.Helper()
	s.putThrough(s.Live()[0], key, value)
}

func (s *scene) putThrough(n *rig.Node, key, value string) {
	s.T.Helper()
	cl, err := rig.Dial(n.Client())
	s.Check(err)
	defer cl.Close()
	q, acknowledgements := rig.Command{Verb: "set", Key: key, Value: value}, []string{"STORED"}
	if value == "" {
		q, acknowledgements = rig.Command{Verb: "delete", Key: key}, []string{"DELETED", "NOT_FOUND"}
	}
	if r, _ := cl.Do(q); !slices.Contains(acknowledgements, r.Word) {
		s.T.Fatalf("%s %s: %v", q.Verb, key, r)
	}
	s.want[key] = value
}

// intact checks that s.node becomes ready, serves every key as it was acknowledged, and takes a write.
func (s *scene) intact() {
	s.T.Helper()
	s.Check(s.node.AwaitReady(rig.Slow))
	for key, want := range s.want {
		got, err := s.node.ReadBack([]string{key})
		if err != nil || got[key] != want {
			s.T.Fatalf("%s is %.40q instead of %.40q: %v", key, got[key], want, err)
		}
	}
	s.putThrough(s.node, "probe", "written")
}

// startsIntact starts s.node, with further settings for this run.
func (s *scene) startsIntact(env ...string) {
	s.T.Helper()
	s.MustLaunch(s.node, env...)
	s.intact()
}

// refuses starts s.node, which must exit with that code and message. It returns the message.
func (s *scene) refuses(code int, want phrases, env ...string) string {
	s.T.Helper()
	before := len(s.node.Logged())
	s.MustLaunch(s.node, env...)
	return s.exits(code, want, before)
}

// exits is refuses for a node that has been started. It ignores that many bytes of the log.
func (s *scene) exits(code int, want phrases, before int) string {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), rig.Slow)
	defer cancel()
	err := s.node.AwaitExit(ctx)
	_, message, _ := strings.Cut(s.node.Logged()[before:], "\nkai: ")
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != code {
		s.T.Fatalf("the node ends with %v instead of exit code %d: %s", err, code, message)
	}
	s.T.Log(strings.TrimSpace(message))
	s.Check(want.check(message))
	return message
}

// waits starts s.node, which must keep running and give that reason for not being ready. It returns the reason.
func (s *scene) waits(want phrases, env ...string) (reason string) {
	s.T.Helper()
	s.MustLaunch(s.node, env...)
	return s.awaitReason(want)
}

// awaitReason is waits for a node that runs.
func (s *scene) awaitReason(want phrases) (reason string) {
	s.T.Helper()
	rig.Eventually(s.T, rig.Slow, "the node says why it waits", func() error {
		var ready bool
		ready, reason = s.node.Readyz()
		if _, running := s.node.Running(); ready || !running {
			s.T.Fatalf("the node does not wait; ready: %t", ready)
		}
		return want.check(reason)
	})
	s.T.Log(strings.TrimSpace(reason))
	return reason
}

// logs is waits for a reason that only the log gives.
func (s *scene) logs(want phrases, env ...string) {
	s.T.Helper()
	before := len(s.node.Logged())
	s.MustLaunch(s.node, env...)
	s.awaitLogged(want, before)
}

// awaitLogged is logs for a node that runs. It ignores that many bytes of the log.
func (s *scene) awaitLogged(want phrases, before int) {
	s.T.Helper()
	rig.Eventually(s.T, rig.Slow, "the node logs why it waits", func() error {
		return want.check(s.node.Logged()[before:])
	})
	if ready, _ := s.node.Readyz(); ready {
		s.T.Fatal("the node does not wait")
	}
}

// find returns the first group of a pattern that must occur in a message.
func find(t *testing.T, message, pattern string) string {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(message)
	if match == nil {
		t.Fatalf("the message lacks %s: %s", pattern, message)
	}
	return match[1]
}

// shell runs a command as an operator would beside n: with kai on the path, and with the node's settings.
func (s *scene) shell(n *rig.Node, command string) (output string, err error) {
	s.T.Helper()
	bin := s.T.TempDir()
	s.Check(os.Symlink(os.Getenv("KAI_E2E_BIN"), filepath.Join(bin, "kai")))
	cmd := exec.CommandContext(s.T.Context(), "sh", "-c", command)
	cmd.Dir = s.Dir
	cmd.Env = slices.Concat(rig.Foreign(os.Environ()), n.Env, []string{
		"PATH=" + bin + ":" + os.Getenv("PATH"), "KAI_LISTEN=" + n.Client(), "KAI_ADMIN_LISTEN=" + n.Admin(),
	})
	out, err := cmd.CombinedOutput()
	s.T.Logf("$ %s\n%s", command, out)
	return string(out), err
}

// run is shell beside s.node, for a command that must succeed.
func (s *scene) run(command string) string {
	s.T.Helper()
	output, err := s.shell(s.node, command)
	s.Check(err)
	return output
}

// moveAside renames the data directory of s.node, and returns the new path.
func (s *scene) moveAside() string {
	s.T.Helper()
	aside := filepath.Join(s.T.TempDir(), "aside")
	s.Check(os.Rename(s.node.Data, aside))
	return aside
}

// putBack replaces the data directory of s.node.
func (s *scene) putBack(dir string) {
	s.T.Helper()
	s.Check(errors.Join(os.RemoveAll(s.node.Data), rig.CopyTree(dir, s.node.Data)))
}

// copyData returns a copy of the data directory of n.
func (s *scene) copyData(n *rig.Node) string {
	s.T.Helper()
	dir := s.T.TempDir()
	s.Check(rig.CopyTree(n.Data, dir))
	return dir
}

func (s *scene) path(name string) string { return filepath.Join(s.node.Data, name) }

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// replaceSoon lets new nodes take over from lost ones without the default's wait.
const replaceSoon = "KAI_REPLACE_AFTER=2s"

// rejoinsEmpty starts s.node on a new directory, and waits until it has its replicas.
func (s *scene) rejoinsEmpty() {
	s.T.Helper()
	s.MustStart(s.node)
	rig.Eventually(s.T, 2*rig.Slow, "the new node has its replicas", func() error { return s.Balanced(3 * 8) })
	s.intact()
}

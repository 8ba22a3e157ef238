package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/backup/buckettest"
	"kai/node/internal/test/grouptest"
)

// mockGroup is a cluster of real nodes in the trials' Auto Scaling group, whose procedures block until they are done.
type mockGroup struct {
	*grouptest.Group
	t             *testing.T
	ledgerAddress string
}

func (g *mockGroup) find(id string) *grouptest.Instance {
	all := g.Launched()
	return all[slices.IndexFunc(all, func(i *grouptest.Instance) bool { return i.ID == id })]
}

func (g *mockGroup) scale(ctx context.Context, count int) error { return asAWS(g.Scale(ctx, count)) }
func (g *mockGroup) refresh(ctx context.Context) error          { return asAWS(g.Refresh(ctx)) }

func (g *mockGroup) replace(ctx context.Context, id string) error {
	return asAWS(g.Replace(ctx, g.find(id)))
}

// asAWS hides a termination hook that has timed out. AWS only removes the instance, so the proof must notice.
func asAWS(err error) error {
	if errors.Is(err, grouptest.ErrTimedOut) && !strings.Contains(err.Error(), "hook ready") {
		return nil
	}
	return err
}

func (g *mockGroup) hasLogged(_ context.Context, id, message string) (bool, error) {
	return strings.Contains(g.find(id).Log(), message), nil
}

func (g *mockGroup) retainedVolumes(context.Context) (ids []string, _ error) {
	for _, i := range g.Launched() {
		if i.State() == grouptest.Terminated && !i.DeletesVolume() {
			ids = append(ids, i.ID)
		}
	}
	return ids, nil
}

// raised applies the module's filters for the verdict. Unlike CloudWatch, it takes a single line for an alarm.
func (g *mockGroup) raised(_ context.Context, since time.Time) (names []string, _ error) {
	filters := regexp.MustCompile(`(\w+) = \{\s+pattern = "\\"(.*)\\""\s+period`)
	for _, filter := range filters.FindAllStringSubmatch(read(g.t, repository+"/terraform/aws/alarms.tf"), -1) {
		for _, i := range g.Launched() {
			for line := range strings.Lines(i.Log()) {
				var entry struct{ Time time.Time }
				if strings.Contains(line, filter[2]) && json.Unmarshal([]byte(line), &entry) == nil &&
					entry.Time.After(since) {
					names = append(names, filter[1])
				}
			}
		}
	}
	return names, nil
}

func (g *mockGroup) firing(ctx context.Context) ([]string, error) {
	return g.raised(ctx, time.Now().Add(-20*time.Second))
}

// await allows a tenth of the time, because no record of the mocks is late.
func (g *mockGroup) await(ctx context.Context, limit time.Duration, pending func() error) error {
	return newProgress(g.t.Output()).await(ctx, limit/10, pending)
}

func (g *mockGroup) awaitNodes(_ context.Context, count int, old ...string) (ids []string, err error) {
	for _, i := range g.Instances() {
		if i.State() != grouptest.InService || slices.Contains(old, i.ID) {
			return nil, fmt.Errorf("%s is still %s", i.ID, i.State())
		}
		ids = append(ids, i.ID)
	}
	if len(ids) != count {
		return nil, fmt.Errorf("the group has %v, want %d instances", ids, count)
	}
	return ids, nil
}

func (g *mockGroup) shell(ctx context.Context, id, script string) (string, error) {
	out, err := g.find(id).Shell(ctx, script)
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return out, nil
}

func (g *mockGroup) ledger(ctx context.Context, action string) (string, error) {
	out, err := output(ctx, "sh", "-c", ledgerCommand(g.ledgerAddress, action))
	return string(out), err
}

// balance connects a client to any target.
func (g *mockGroup) balance(client net.Conn) {
	targets := slices.DeleteFunc(g.Instances(), func(i *grouptest.Instance) bool { return !i.IsTarget() })
	if len(targets) == 0 {
		return
	}
	node, err := net.Dial("tcp", net.JoinHostPort(targets[rand.N(len(targets))].IP, "11211"))
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(node, client)
		_ = node.Close()
	}()
	_, _ = io.Copy(client, node)
}

// proveWithRealNodes runs the proof on a group whose nodes may not call the denied actions.
func proveWithRealNodes(t *testing.T, denied ...string) (*mockGroup, error) {
	needIsolation(t)
	kai := filepath.Join(t.TempDir(), "kai")
	mustRun(t, nil, "go", "build", "-ldflags=-s -w", "-o", kai, "kai/node/cmd/kai")
	inputs := grouptest.Variables(map[string]string{"KAI_BACKUP_URL": buckettest.S3(t)})
	secrets, arns := newSecrets(), map[string]string{}
	for name := range secrets {
		arns[name] = name
	}
	inputs["secrets"] = arns
	script, err := grouptest.Render(read(t, repository+"/terraform/aws/user-data.sh.tftpl"), inputs)
	check(t, err)
	g := &mockGroup{t: t, Group: grouptest.New(t, grouptest.Options{
		Secrets: secrets, DeleteReleased: true, Denied: denied, HeartbeatTimeout: time.Minute,
		ShutdownDelay: 2 * time.Second, Env: []string{
			"AWS_ACCESS_KEY_ID=" + os.Getenv("AWS_ACCESS_KEY_ID"),
			"AWS_SECRET_ACCESS_KEY=" + os.Getenv("AWS_SECRET_ACCESS_KEY"),
		},
	})}
	g.SetTemplate(grouptest.Template{UserData: script, Binary: kai})

	l := newLedger(listen(t, g.balance))
	go l.keepWriting(t.Context())
	server := httptest.NewServer(l)
	defer server.Close()
	g.ledgerAddress = server.Listener.Addr().String()

	check(t, g.Scale(t.Context(), groupSize))
	results, err := prove(t.Context(), g, newProgress(t.Output()))
	t.Log("\n" + table(results))
	return g, err
}

func TestProofFailsIfHooksTimeOut(t *testing.T) {
	_, err := proveWithRealNodes(t, "CompleteLifecycleAction")
	contains(t, fmt.Sprint(err), "replace a node: a termination hook has timed out")
}

func TestStepsWithRealNodes(t *testing.T) {
	g, err := proveWithRealNodes(t)
	if err != nil {
		for _, i := range g.Launched() {
			log := i.Log()
			t.Logf("end of the log of %s:\n%s", i.ID, log[max(0, len(log)-3000):])
		}
		t.Fatal(err)
	}
	if got, want := len(g.Launched()), 3*groupSize+1; got != want {
		t.Errorf("the steps launched %d instances, want %d", got, want)
	}
}

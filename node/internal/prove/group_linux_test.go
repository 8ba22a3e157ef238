package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"kai/backup/buckettest"
	"kai/node/internal/test/grouptest"
)

// mockGroup is a cluster of real nodes in the trials' Auto Scaling group, whose procedures block until they are done.
type mockGroup struct {
	*grouptest.Group
	ledgerAddress string
}

func (g *mockGroup) find(id string) *grouptest.Instance {
	all := g.Launched()
	return all[slices.IndexFunc(all, func(i *grouptest.Instance) bool { return i.ID == id })]
}

func (g *mockGroup) scale(ctx context.Context, count int) error   { return g.Scale(ctx, count) }
func (g *mockGroup) replace(ctx context.Context, id string) error { return g.Replace(ctx, g.find(id)) }
func (g *mockGroup) refresh(ctx context.Context) error            { return g.Refresh(ctx) }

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

// balance connects a client to any instance in service.
func (g *mockGroup) balance(client net.Conn) {
	targets := slices.DeleteFunc(g.Instances(), func(i *grouptest.Instance) bool {
		return i.State() != grouptest.InService
	})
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

func TestStepsWithRealNodes(t *testing.T) {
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
	g := &mockGroup{Group: grouptest.New(t, grouptest.Options{Secrets: secrets, Env: []string{
		"AWS_ACCESS_KEY_ID=" + os.Getenv("AWS_ACCESS_KEY_ID"),
		"AWS_SECRET_ACCESS_KEY=" + os.Getenv("AWS_SECRET_ACCESS_KEY"),
	}})}
	g.SetTemplate(grouptest.Template{UserData: script, Binary: kai})

	l := newLedger(listen(t, g.balance))
	go l.keepWriting(t.Context())
	server := httptest.NewServer(l)
	defer server.Close()
	g.ledgerAddress = server.Listener.Addr().String()

	check(t, g.Scale(t.Context(), groupSize))
	results, err := prove(t.Context(), g, newProgress(t.Output()))
	t.Log("\n" + table(results))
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

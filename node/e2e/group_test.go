//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strings"
	"testing"

	"kai/backup/buckettest"
	"kai/node/internal/test/grouptest"
	"kai/node/internal/test/rig"
)

// testGroup is a group with a bucket and a cluster secret.
type testGroup struct {
	*grouptest.Group
	t      *testing.T
	ctx    context.Context
	bucket string
	secret string // the name of the one that the next template reads
}

func newTestGroup(t *testing.T) *testGroup {
	rig.Wanted(t)
	ctx, cancel := context.WithTimeout(t.Context(), 8*rig.Slow)
	t.Cleanup(cancel)
	g := &testGroup{t: t, ctx: ctx, bucket: buckettest.S3(t), secret: "right"}
	secrets := map[string]string{}
	for _, name := range []string{"right", "wrong"} {
		secret, err := exec.Command(os.Getenv("KAI_E2E_BIN"), "keygen").Output()
		g.must(err)
		secrets[name] = string(secret)
	}
	g.Group = grouptest.New(t, grouptest.Options{Secrets: secrets})
	t.Cleanup(func() {
		for _, i := range g.Launched() {
			if t.Failed() {
				t.Logf("---- instance %s\n%s\n%s", i.ID, i.Journal(), (&rig.Node{Log: i.LogFile}).Tail(25))
			}
		}
	})
	return g
}

func (g *testGroup) must(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// use sets the launch template to a binary and to the user data of a commit.
func (g *testGroup) use(binary, commit string, more map[string]string) {
	settings := map[string]string{"KAI_BACKUP_URL": g.bucket, "KAI_PARTITIONS": "16", "KAI_MEMORY_LIMIT": "256MiB"}
	maps.Copy(settings, more)
	variables := grouptest.Variables(settings)
	variables["secrets"] = map[string]string{"KAI_CLUSTER_SECRET_FILE": g.secret}
	script, err := grouptest.Render(rig.UserDataOf(g.t, commit), variables)
	g.must(err)
	g.SetTemplate(grouptest.Template{UserData: script, Binary: binary})
}

// eachKey sets or gets the same keys through the oldest instance.
func (g *testGroup) eachKey(verb string) {
	g.t.Helper()
	cl, err := rig.Dial(g.Instances()[0].IP + ":11211")
	g.must(err)
	defer cl.Close()
	for n := range 200 {
		key := fmt.Sprint("key-", n)
		if r, _ := cl.Do(rig.Command{Verb: verb, Key: key, Value: key}); r.Word != "STORED" && r.Value != key {
			g.t.Fatalf("%s %s: %+v", verb, key, r)
		}
	}
}

// TestGroupKeepsReleasedUserData changes only the image of a group that the released module has created.
func TestGroupKeepsReleasedUserData(t *testing.T) {
	released := rig.Released(t)
	g := newTestGroup(t)
	g.use(released, rig.ReleasedBuild, nil)
	g.must(g.Scale(g.ctx, 3))
	g.eachKey("set")

	g.use(os.Getenv("KAI_E2E_BIN"), rig.ReleasedBuild, nil)
	g.must(g.Refresh(g.ctx))
	g.eachKey("get")
	for _, size := range []int{3, 1} { // the script has a rule of its own for fewer nodes than replicas
		g.must(g.Scale(g.ctx, 0))
		g.must(g.Scale(g.ctx, size))
		g.eachKey("get")
	}
}

// TestGroupAbandonsWrongSetting refreshes onto a mistyped setting, another secret and a missing bucket. Each launch
// must fail by itself, not by join_timeout, and leave the group as it was. The corrected template then replaces an
// instance.
func TestGroupAbandonsWrongSetting(t *testing.T) {
	g, binary := newTestGroup(t), os.Getenv("KAI_E2E_BIN")
	g.use(binary, "", nil)
	g.must(g.Scale(g.ctx, 3))
	g.eachKey("set")

	for i, wrong := range []struct {
		name, secret string
		settings     map[string]string
	}{
		{"KAI_EXPIRATON", "right", map[string]string{"KAI_EXPIRATON": "true"}},
		{"KAI_CLUSTER_SECRET", "wrong", nil},
		{"KAI_BACKUP_URL", "right", map[string]string{"KAI_BACKUP_URL": strings.Replace(g.bucket, "?", "-typo?", 1)}},
	} {
		g.secret = wrong.secret
		g.use(binary, "", wrong.settings)
		promised, cancel := context.WithTimeout(g.ctx, 2*rig.Slow)
		err := g.Refresh(promised)
		cancel()
		if !errors.Is(err, grouptest.ErrAbandoned) || len(g.Instances()) != 3 {
			t.Fatalf("%s: the refresh leaves %d instances: %v", wrong.name, len(g.Instances()), err)
		}
		failed := g.Launched()[3+i]
		logs := strings.Join(failed.Reports(), "\n") + "\n" + failed.Log()
		if !strings.Contains(logs, "instance setup failed") || !strings.Contains(logs, wrong.name) {
			t.Errorf("the logs must raise the alarm, and name %s:\n%s", wrong.name, logs)
		}
	}

	g.secret = "right"
	g.use(binary, "", map[string]string{"KAI_EXPIRATION": "true"})
	g.must(g.Replace(g.ctx, g.Instances()[0]))
	g.eachKey("get")
}

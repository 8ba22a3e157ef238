//go:build linux

package grouptest

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// completing stands in for the user data and the node. It defines how they complete a hook.
const completing = `set -e
mkdir -p /var/lib/kai/data
finish() {
  aws autoscaling complete-lifecycle-action --auto-scaling-group-name ` + Name + ` --instance-id "${HOME##*/}" \
    --lifecycle-hook-name "$1" --lifecycle-action-result "$2"
}
`

func TestProcedures(t *testing.T) {
	g := New(t, Options{})
	g.SetTemplate(Template{UserData: completing + `finish ready CONTINUE
		until finish drained CONTINUE; do sleep .05; done`})
	expect := func(err error, want string) {
		t.Helper()
		var got []string
		for _, i := range g.Launched() {
			if _, missing := os.Stat(i.DataDir); (missing == nil) != (i.State() == InService) {
				t.Errorf("the disk of %s, which is %s: %v", i.ID, i.State(), missing)
			} else if missing == nil {
				got = append(got, i.ID+strings.TrimPrefix(i.Zone, region))
			}
		}
		if err != nil || !slices.Equal(got, strings.Fields(want)) {
			t.Fatalf("the group has %v (%v), want %s", got, err, want)
		}
	}
	ctx := t.Context()
	expect(g.Scale(ctx, 3), "i-01a i-02b i-03c")
	expect(g.Refresh(ctx), "i-04a i-05b i-06c")
	g.SetZones(Zones()[:2]...)
	g.Crash(g.Instances()[2])
	expect(g.Scale(ctx, 3), "i-04a i-05b i-07a")
	g.SetZones(Zones()...)
	expect(g.Rebalance(ctx), "i-05b i-07a i-08c")
	expect(g.Replace(ctx, g.Instances()[1]), "i-05b i-08c i-09a")
	expect(g.Scale(ctx, 0), "")
}

func TestFailedHooksTerminate(t *testing.T) {
	for result, want := range map[string]error{"ABANDON": ErrAbandoned, "CONTINUE": ErrTimedOut} {
		g := New(t, Options{HeartbeatTimeout: time.Millisecond})
		g.SetTemplate(Template{UserData: completing + "finish ready " + result})
		err := errors.Join(g.Scale(t.Context(), 1), g.Scale(t.Context(), 0))
		if !errors.Is(err, want) || len(g.Instances()) > 0 {
			t.Errorf("%s: %d instances remain after %v, want none after %v", result, len(g.Instances()), err, want)
		}
	}
}

// The script is only a comment, so that it sends nothing even if it is run.
func TestRemainingMetadataAddressIsRefused(t *testing.T) {
	g := New(t, Options{})
	g.SetTemplate(Template{UserData: "# 169.254.169.254"})
	if _, err := g.launch(Zones()[0]); err == nil || len(g.Launched()) > 0 {
		t.Errorf("the instance is launched: %v", err)
	}
}

func TestCurlOnlyReachesTheMock(t *testing.T) {
	for args, want := range map[string]bool{
		"-sf -X PUT -H a:b http://mock/latest": true,
		"http://mock/latest other":             false,
		"http://mock@other/":                   false,
		"-x other http://mock/latest":          false,
	} {
		if onlyFetches("http://mock", strings.Fields(args)) != want {
			t.Errorf("curl %s is allowed: %t", args, !want)
		}
	}
}

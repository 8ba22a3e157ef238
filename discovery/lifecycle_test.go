package discovery

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"
)

func waitUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func TestOnlyOwnHookIsHeldAndCompleted(t *testing.T) {
	a := inAWS(t)
	a.Hook, a.OtherHook = ownHookName, "ship-logs"
	a.ScaleIn("i-1")
	report := func(err error) { t.Error(err) }
	d := AwaitDeparture(t.Context(), "aws:asg=kai", nil, report)
	ctx, release := context.WithCancel(t.Context())
	var holding sync.WaitGroup
	holding.Go(func() { d.Hold(ctx, report) })
	waitUntil(t, "the hook is held", func() bool { return !d.HeldUntil().IsZero() })
	release()
	holding.Wait()
	if beats := time.Until(d.HeldUntil()).Seconds() / float64(a.Beat); beats < 90 || beats > 100 {
		t.Errorf("the hook is held for %.1f heartbeat timeouts, want just under 100", beats)
	}
	if err := d.Complete(t.Context()); err != nil {
		t.Error(err)
	}
	if _, done := a.Lifecycle("i-1"); done.IsZero() || len(a.Faults()) > 0 {
		t.Errorf("completed at %v, faults %q", done, a.Faults())
	}
}

func TestAmbiguousHooksAreNotCompleted(t *testing.T) {
	a := inAWS(t)
	a.OtherHook = "ship-logs"
	a.ScaleIn("i-1")
	err := AwaitDeparture(t.Context(), "aws:asg=kai", nil, func(err error) { t.Error(err) }).Complete(t.Context())
	if calls := a.Calls("CompleteLifecycleAction"); calls > 0 || err == nil || !strings.Contains(err.Error(), ownHookName) {
		t.Errorf("%d hooks completed, error %v", calls, err)
	}
}

func TestDeniedHeartbeatsHoldNothing(t *testing.T) {
	a := inAWS(t)
	a.Deny("RecordLifecycleActionHeartbeat")
	a.ScaleIn("i-1")
	d := AwaitDeparture(t.Context(), "aws:asg=kai", nil, func(err error) { t.Error(err) })
	ctx, release := context.WithTimeout(t.Context(), time.Minute)
	defer release()
	d.Hold(ctx, func(error) { release() })
	if until := d.HeldUntil(); !until.IsZero() {
		t.Errorf("held until %v", until)
	}
}

func TestOwnHooks(t *testing.T) {
	plain := hook{Name: "plain", Transition: terminating}
	marked := hook{Name: "marked", Transition: terminating, Metadata: ownHookMetadata}
	queued := hook{Name: "queued", Transition: terminating, Target: "arn:aws:sqs:::queue"}
	for _, tt := range []struct {
		all     []hook
		want    string
		foreign bool
	}{
		{[]hook{{Name: ownHookName}}, "", false},
		{[]hook{plain, marked}, "marked", false},
		{[]hook{queued, plain}, "plain", false},
		{[]hook{queued}, "queued", true},
	} {
		hooks, foreign := ownHooks(tt.all)
		got := ""
		for _, h := range hooks {
			got += h.Name
		}
		if got != tt.want || foreign != tt.foreign {
			t.Errorf("%+v: got %q, foreign %v", tt.all, got, foreign)
		}
	}
}

package health

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
)

func latestVerdicts(f *fleet) string {
	var all []string
	for _, m := range f.nodes {
		verdict := "none"
		if o := m.Latest(); o != nil {
			verdict = o.Verdict
		}
		all = append(all, verdict)
	}
	return strings.Join(all, " ")
}

func TestOnlyObserversHaveALatestVerdictAndItExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 5, true)
		expect := func(after time.Duration, want string) {
			t.Helper()
			synctest.Sleep(after)
			queries, start := f.queries.Load(), time.Now()
			if got := latestVerdicts(f); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			if f.queries.Load() != queries || time.Since(start) > 0 {
				t.Error("Latest has asked other nodes")
			}
		}
		expect(0, "none none none none none")
		expect(10*time.Second, "healthy healthy healthy none none")

		f.nodes[0].down.Store(true)
		f.nodes[0].stop()
		expect(30*time.Second, "none degraded degraded degraded none")
		if got, want := f.nodes[1].Latest().Findings, f.nodes[1].Health().Findings; !slices.EqualFunc(got, want,
			func(a, b console.Finding) bool { return a.ID == b.ID && a.Severity == b.Severity }) {
			t.Errorf("the observer finds %+v, and doctor %+v", got, want)
		}

		f.nodes[0].down.Store(false)
		expect(10*time.Second, "none healthy healthy none none")
	})
}

func TestObserversNoticeABucketThatFailsBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, false)
		failing := f.nodes[1]
		failing.bucket.Store(new(func(context.Context) error { return errors.New("access denied") }))
		failing.o.Report = func() Report {
			r := *goodReport()
			r.BackupError = "access denied"
			return r
		}
		go f.nodes[0].observe(t.Context())
		time.Sleep(10 * time.Second)
		if o := f.nodes[0].Latest(); o == nil || o.Verdict != console.Degraded || o.Findings[0].ID != "bucket_access" {
			t.Errorf("got %+v", o)
		}
	})
}

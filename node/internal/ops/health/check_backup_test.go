package health

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
)

func TestRecoveryPointInTheFutureIsAFinding(t *testing.T) {
	for lead, want := range map[time.Duration]bool{5 * time.Second: false, 8 * time.Hour: true} {
		f := flawless(3)
		f.Status.Backup.ContinuousSeconds, f.Status.Backup.RecoveryPoint = 1, new(f.Status.Now.Add(lead))
		findings := Assess(*f).Findings
		isAhead := func(f console.Finding) bool { return f.ID == "recovery_point_ahead" }
		if slices.ContainsFunc(findings, isAhead) != want {
			t.Errorf("with a recovery point %s ahead, the findings are %+v", lead, findings)
		}
	}
}

func TestInheritedSnapshotCountsUntilTheClusterShouldHaveItsOwn(t *testing.T) {
	for uptime, want := range map[time.Duration]string{time.Minute: "", 4 * time.Hour: "backup_stale"} {
		f := flawless(3)
		f.Status.Started = f.Status.Now.Add(-uptime)
		f.Status.Backup.Newest = nil
		f.Status.Backup.Inherited = &console.Inherited{Snapshot: "s", Cut: f.Status.Now.Add(-30 * 24 * time.Hour)}
		for _, n := range f.Nodes {
			n.Report.UptimeSeconds = uptime.Seconds()
		}
		got := ""
		for _, finding := range Assess(*f).Findings {
			got += finding.ID
		}
		if got != want {
			t.Errorf("after %s, the findings are %q, want %q", uptime, got, want)
		}
	}
}

func TestProbeReportsOtherClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProber(Options{
			ProbeBucket:   func(context.Context) error { return nil },
			OtherClusters: func(context.Context) ([]string, error) { return []string{"staging", "test"}, nil },
		})
		go p.run(t.Context())
		if got := *p.result(true); got != (BucketAccess{OtherClusters: "staging, test"}) {
			t.Errorf("the result is %+v", got)
		}
	})
}

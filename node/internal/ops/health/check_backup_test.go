package health

import (
	"slices"
	"testing"
	"time"

	"kai/node/internal/ops/api"
)

func TestRecoveryPointInTheFutureIsAFinding(t *testing.T) {
	for lead, want := range map[time.Duration]bool{5 * time.Second: false, 8 * time.Hour: true} {
		f := flawless(3)
		f.Status.Backup.ContinuousSeconds, f.Status.Backup.RecoveryPoint = 1, new(f.Status.Now.Add(lead))
		findings := Assess(*f).Findings
		if slices.ContainsFunc(findings, func(f api.Finding) bool { return f.ID == "recovery_point_ahead" }) != want {
			t.Errorf("with a recovery point %s ahead, the findings are %+v", lead, findings)
		}
	}
}

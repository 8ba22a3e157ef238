package health

import (
	"strings"
	"testing"
	"time"

	"kai/node/internal/ops/api"
)

func TestVerdictOfALostClusterBeginsWithTheAdvice(t *testing.T) {
	for name, lose := range map[string]func(*Facts){
		"all nodes": unopened,
		"a quorum":  func(f *Facts) { silence(f, api.SilentDown, api.NodeDead, 1, 2) },
	} {
		f := flawless(3)
		lose(f)
		f.Nodes[0].Report.LossAdvice = "run the command"
		if h := Assess(*f); h.Verdict != api.Unavailable || !strings.HasPrefix(h.Cause, "Run the command") {
			t.Errorf("%s: %s: %s", name, h.Verdict, h.Cause)
		}
	}
}

func TestPossibleLossIsReported(t *testing.T) {
	f := flawless(3)
	f.Status.Backup.PossibleLoss = &api.PossibleLoss{Recoveries: 2, From: *ago(time.Hour), To: now}
	h := Assess(*f)
	if h.Verdict != api.Degraded || !strings.HasPrefix(h.Cause, "2 unattended recoveries") ||
		!strings.Contains(h.Cause, now.Format(time.RFC3339)) || !strings.Contains(h.NextStep, "backup acknowledge") {
		t.Errorf("%s: %s; %s", h.Verdict, h.Cause, h.NextStep)
	}
}

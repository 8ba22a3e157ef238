package health

import (
	"strings"
	"testing"
	"time"

	"kai/node/console"
)

func TestVerdictOfALostClusterBeginsWithTheAdvice(t *testing.T) {
	for name, lose := range map[string]func(*Facts){
		"all nodes": unopened,
		"a quorum":  func(f *Facts) { silence(f, console.SilentDown, console.NodeDead, 1, 2) },
	} {
		f := flawless(3)
		lose(f)
		f.Nodes[0].Report.LossAdvice = "run the command"
		if h := Assess(*f); h.Verdict != console.Unavailable || !strings.HasPrefix(h.Cause, "Run the command") {
			t.Errorf("%s: %s: %s", name, h.Verdict, h.Cause)
		}
	}
}

func TestALostQuorumGivesItsAdviceOnce(t *testing.T) {
	const advice = "restart the missing nodes, or run kai recover if their disks are lost"
	f := flawless(3)
	silence(f, console.SilentDown, console.NodeDead, 1, 2)
	f.Status.Lost, f.Status.Reasons, f.Nodes[0].Report.LossAdvice = 12, []string{advice}, advice
	h := Assess(*f)
	shown := h.Cause + h.NextStep + strings.Join(h.Findings[0].Details, "")
	if strings.Count(shown, "kai recover") != 1 || !strings.HasPrefix(h.NextStep, "Restart the missing nodes") {
		t.Errorf("%+v", h)
	}
}

func TestPossibleLossIsReported(t *testing.T) {
	f := flawless(3)
	f.Status.Backup.PossibleLoss = &console.PossibleLoss{Recoveries: 2, From: *ago(time.Hour), To: now}
	h := Assess(*f)
	if h.Verdict != console.Degraded || !strings.HasPrefix(h.Cause, "2 unattended recoveries") ||
		!strings.Contains(h.Cause, now.Format(time.RFC3339)) || !strings.Contains(h.NextStep, "backup acknowledge") {
		t.Errorf("%s: %s; %s", h.Verdict, h.Cause, h.NextStep)
	}
}

package health

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"kai/node/console"
)

// ownReport returns the answering node's report, or an empty one.
func (a *assessment) ownReport() *Report {
	for _, n := range a.reporting {
		if n.ID == a.Status.NodeID {
			return n.Report
		}
	}
	return new(Report)
}

// flagLost reports a lost cluster to a node that is no working part of it. For the others, the verdict puts the advice
// before the partitions' finding.
func (a *assessment) flagLost() bool {
	r := a.ownReport()
	if r.LossAdvice == "" || a.open() && r.Seal != console.SealEnded {
		return false
	}
	fix := "If the old nodes are running, check KAI_DISCOVERY and the network. If their disks are intact, start " +
		"them, which loses no data. Otherwise see docs/disaster-recovery.md."
	if r.Seal == console.SealEnded {
		fix = "Keep the nodes running, and take any step that this finding names. After an unattended recovery, " +
			"they join the next generation by themselves."
	}
	a.note("cluster_lost", console.SeverityCritical, upperFirst(r.LossAdvice), fix,
		r.Reasons[min(1, len(r.Reasons)):]...)
	return true
}

func (a *assessment) flagPossibleLoss(l *console.PossibleLoss) {
	if l == nil {
		return
	}
	subject := choose(l.Recoveries, "An unattended recovery", fmt.Sprint(l.Recoveries, " unattended recoveries"))
	a.note("possible_loss", console.SeverityError,
		fmt.Sprintf("%s may have lost writes from %s to %s", subject,
			l.From.Format(time.RFC3339), l.To.Format(time.RFC3339)),
		"Check or repeat the application's writes of that interval, then run `kai backup acknowledge`. Until then, "+
			"old nodes keep their data in superseded/, which `kai export --from` reads.")
}

func upperFirst(s string) string {
	_, size := utf8.DecodeRuneInString(s)
	return strings.ToUpper(s[:size]) + s[size:]
}

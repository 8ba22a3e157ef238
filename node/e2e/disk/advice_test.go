//go:build linux && (amd64 || arm64)

package disk

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// adviceOutcome is what damage has cost once the operator has followed the advice.
type adviceOutcome struct {
	replaced bool // the node could not go on with its directory
	lost     int  // records that are missing, older or back after their deletion
}

// followAdvice starts the victim, and does what its log and kai doctor say until every key is served. Only a single
// node may lose records, and only those for which it has given errors, or that its export has announced.
func (tr *diskTrial) followAdvice() (outcome adviceOutcome) {
	tr.startDamaged()
	restarted := false
	rig.Eventually(tr.T, 2*rig.Slow, "the advice leads to a node that serves every key", func() error {
		if tr.ended() && !outcome.replaced {
			outcome.replaced = true
			outcome.lost += tr.replaceDirectory()
		}
		v := tr.keys.Judge(tr.victim)
		if len(v.Wrong) > 0 {
			tr.T.Fatalf("while following the advice: %v", v)
		}
		damaged, err := tr.victim.Metric("kai_replica_damaged_partitions")
		if err == nil && damaged == 0 && len(v.Refused) == 0 && tr.ready() {
			return nil
		}
		var health console.Health
		report, _, _ := rig.Run(tr.T, "", "", "doctor", "--admin", tr.victim.Admin(), "-o", "json")
		_ = json.Unmarshal([]byte(report), &health) // a node that has ended gives none
		if lost := rig.FindingOf(health, "records_lost"); lost.ID != "" && tr.peers == nil {
			outcome.lost += tr.acceptLoss(lost)
		} else if !restarted && strings.Contains(tr.lastRun(), "Restart the node") {
			restarted = true
			tr.end(true)
			tr.startDamaged()
		}
		return fmt.Errorf("%v; kai doctor says: %s. %s", v, health.Cause, health.NextStep)
	})
	tr.checkReplacedBytesAreKept()
	return outcome
}

// lastRun returns what the victim has logged since its last start.
func (tr *diskTrial) lastRun() string {
	log := tr.victim.Logged()
	return log[strings.LastIndex(log, "---- start"):]
}

// acceptLoss runs the first command of a finding, and the restores that it prints.
func (tr *diskTrial) acceptLoss(finding console.Finding) (lost int) {
	command := regexp.MustCompile("`kai ([^`]+)`").FindStringSubmatch(finding.Fix)
	if command == nil {
		tr.T.Fatalf("the advice has no command: %s", finding.Fix)
	}
	refused := keysOf(tr.keys.Judge(tr.victim).Refused)
	admin := "--admin=" + tr.victim.Admin()
	out, messages, code := rig.Run(tr.T, "", "", append(strings.Fields(command[1]), admin, "-o", "json")...)
	var recovery console.Recovery
	if err := json.Unmarshal([]byte(out), &recovery); err != nil || code != 0 {
		tr.T.Fatalf("%s exits with %d: %v\n%s%s", command[0], code, err, out, messages)
	}
	tr.note("ran %s", command[0])
	for _, p := range recovery.Partitions {
		if p.RestoreCommand != "" {
			tr.MustKai(append(strings.Fields(p.RestoreCommand)[1:], admin, "--url", tr.addBucket())...)
			tr.note("restored partition %d", p.Partition)
		}
	}
	return tr.rewriteLost(func(key string) bool { return slices.Contains(refused, key) })
}

// replaceDirectory follows the advice of a node that refuses to start.
func (tr *diskTrial) replaceDirectory() (lost int) {
	tr.victim.Kill()
	if tr.peers == nil && !strings.Contains(tr.lastRun(), "kai export --from") {
		tr.T.Errorf("the node ends without saying how to save the only copy: %s", tr.victim.Tail(1))
	}
	tr.checkReplacedBytesAreKept()
	clear(tr.tableFiles)
	aside := filepath.Join(filepath.Dir(tr.victim.Data), "aside")
	tr.must(os.Rename(tr.victim.Data, aside))
	var export directoryExport
	if tr.peers == nil {
		export = tr.exportDirectory(aside, tr.advisedExportFlags()...)
	}
	tr.killAll()
	tr.setOnAll("KAI_REPLACE_AFTER=5s") // the default would only make the trial wait
	if tr.peers == nil && tr.saved != nil {
		tr.sealLost()
	}
	tr.MustStart(tr.Nodes...)
	tr.note("replaced the directory")
	if tr.peers != nil {
		rig.Eventually(tr.T, 3*rig.Slow, "the new node has its partitions",
			func() error { return tr.Balanced(tr.replicas()) })
		return 0
	}
	tr.newCluster = true
	unreadable := keysOf(tr.keys.JudgeExport(tr.T, export.lines).Wrong)
	rig.MustRun(tr.T, tr.victim.Client(), export.lines, "import", "-")
	return tr.rewriteLost(func(key string) bool { return export.announces(key) && slices.Contains(unreadable, key) })
}

// advisedExportFlags returns what the victim's last run has told a cluster with a bucket to add to the export.
func (tr *diskTrial) advisedExportFlags() []string {
	if tr.saved == nil {
		return nil
	}
	advice := regexp.MustCompile("with a bucket, add `([^`]+)`").FindStringSubmatch(tr.lastRun())
	if advice == nil {
		tr.T.Fatalf("the node ends without saying how to merge its backup: %s", tr.victim.Tail(1))
	}
	return append(strings.Fields(advice[1]), "--url", tr.addBucket())
}

// sealLost starts the empty node beside the bucket of its old cluster, and runs the command that it names.
func (tr *diskTrial) sealLost() {
	const command = "backup seal --lost --confirm e2e"
	tr.MustLaunch(tr.victim)
	rig.Eventually(tr.T, rig.Slow, "the empty node names the seal", func() error {
		if _, why := tr.victim.Readyz(); !strings.Contains(why, command) {
			return errors.New(why)
		}
		return nil
	})
	onNode := []string{"KAI_CLUSTER=e2e", "KAI_BACKUP_URL=" + tr.addBucket(), os.Getenv("KAI_E2E_BIN")}
	flags := []string{"--admin", tr.victim.Admin(), "--wait=1s"}
	tr.must(rig.RunQuietly("env", slices.Concat(onNode, strings.Fields(command), flags)...))
	tr.MustBeReady()
	tr.victim.Kill()
}

// rewriteLost writes the keys again that have a wrong state, and returns their number. Each must be announced,
// and must have changed since the snapshot.
func (tr *diskTrial) rewriteLost(announced func(key string) bool) int {
	var changes []judge.Change
	v := tr.keys.Judge(tr.victim)
	for i, key := range keysOf(v.Wrong) {
		if !announced(key) {
			tr.T.Fatalf("a loss was not announced: %s", v.Wrong[i])
		}
		if tr.saved != nil {
			then, _ := tr.saved.Acknowledged(key)
			if now, _ := tr.keys.Acknowledged(key); then == now {
				tr.T.Fatalf("a state that the snapshot has is lost: %s", v.Wrong[i])
			}
		}
		changes = append(changes, judge.Change{Verb: "set", Key: key, Size: 30})
	}
	tr.must(tr.keys.Rewrite(tr.victim, 200, changes))
	tr.note("%d records are lost", len(changes))
	return len(changes)
}

// keysOf returns the keys of the entries of a keyVerdict.
func keysOf(entries []string) (keys []string) {
	for _, entry := range entries {
		key, _, _ := strings.Cut(entry, ": ")
		keys = append(keys, key)
	}
	return keys
}

// directoryExport is the result of kai export --from.
type directoryExport struct {
	lines    string
	doubtful [sweepPartitions]bool
	lost     []string // the keys whose state is wrong
}

func (e directoryExport) announces(key string) bool {
	return e.doubtful[ring.PartitionOf(ring.Hash([]byte(key)), sweepPartitions)]
}

// exportDirectory also checks the export: a key may be wrong only in a partition that the command has listed.
func (tr *diskTrial) exportDirectory(dir string, flags ...string) (e directoryExport) {
	lines, messages, code := rig.Run(tr.T, "", "", append([]string{"export", "--from", dir}, flags...)...)
	listed := regexp.MustCompile(`may be incomplete or stale: ([0-9,-]+)`).FindStringSubmatch(messages)
	if (code == 0) != (listed == nil) {
		tr.T.Fatalf("kai export exits with %d: %s", code, messages)
	}
	if listed != nil {
		for span := range strings.SplitSeq(listed[1], ",") {
			var first, last int
			_, _ = fmt.Sscanf(span, "%d-%d", &first, &last) // a single partition has no last
			for p := first; p <= max(first, last); p++ {
				e.doubtful[p] = true
			}
		}
	}
	v := tr.keys.JudgeExport(tr.T, lines)
	for i, key := range keysOf(v.Wrong) {
		if !e.announces(key) {
			tr.T.Fatalf("the export has not announced %s: %s", v.Wrong[i], messages)
		}
	}
	e.lines, e.lost = lines, keysOf(v.Wrong)
	return e
}

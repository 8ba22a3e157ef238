//go:build linux && (amd64 || arm64)

package trials

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/anishathalye/porcupine"
	"golang.org/x/sys/unix"

	"kai/node/console"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// rule is a promise of the manual. The ledger has those for reads.
type rule = judge.Rule

const (
	ruleLinearizable rule = "commands are linearizable"
	ruleReplies      rule = "replies are those of the manual"
	ruleCrash        rule = "no process crashes"
	ruleMemory       rule = "no node is killed for memory"
	ruleSecrecy      rule = "logs and traces have no keys or values"
	ruleRetention    rule = "snapshots are retained"
	ruleOldVolume    rule = "a disk that was rolled back is rejected"
	rulePower        rule = "a power cut damages no disk"
	ruleReplicas     rule = "a replica that votes has the records that all replicas had"
	ruleReleased     rule = "a termination hook is completed only when the disk is not needed"

	// These rules have a time limit.
	ruleResets    rule = "a node resets the connections that it ends"
	ruleLimits    rule = "a user within its limits is served"
	ruleStops     rule = "a node stops in time"
	ruleRecovery  rule = "the cluster recovers, by itself or as it advises"
	ruleHealthy   rule = "a healthy cluster serves every key"
	ruleCommands  rule = "the manual's procedures work"
	ruleAvailable rule = "keys are served while a healthy quorum could serve them"
	ruleFullDisk  rule = "the advice of kai doctor ends a full disk"
	ruleHooks     rule = "no launch is abandoned, and no hook times out"
	rulePrune     rule = "a prune leaves the snapshots that it keeps intact"
	ruleSpace     rule = "space levels off while keys expire"
)

// timed reports whether a slow machine could break the rule.
func timed(r rule) bool {
	return slices.Contains([]rule{
		judge.RuleNearest, judge.RuleExpiry, ruleResets, ruleLimits, ruleStops, ruleRecovery, ruleHealthy, ruleCommands,
		ruleAvailable, ruleFullDisk, ruleHooks, ruleSpace,
	}, r)
}

// finding is the first breach of a rule that one kind of client has seen.
type finding struct {
	Rule  rule   `json:"rule"`
	By    string `json:"by,omitempty"`
	Text  string `json:"text"`
	Count int    `json:"count"`
}

func (tr *trial) report(broken rule, by, text string) {
	tr.change(func() {
		findings := tr.result.Findings
		if i := slices.IndexFunc(findings, func(f finding) bool { return f.Rule == broken && f.By == by }); i >= 0 {
			findings[i].Count++
			return
		}
		tr.logf("BROKEN: %s: %s", broken, text)
		tr.result.Findings = append(findings, finding{broken, by, text, 1})
	})
}

// settleLimit is how long a cluster without faults may take to become whole.
const settleLimit = 150 * time.Second

// settle ends the faults, and waits until the cluster is whole. It follows the manual's advice meanwhile. A second
// fault may first strike whatever remedy is still under way.
func (tr *trial) settle() {
	defer tr.attend()()
	if tr.calmDepth == 0 && tr.mayStrike() && tr.whole() != nil {
		tr.secondFault("repair", 2*time.Second)
	}
	tr.await(tr.whole)
	tr.vacancy = vacancy{}
}

// await ends the faults, and follows the manual's advice until a condition returns no error.
func (tr *trial) await(condition func() error) {
	defer tr.attend()()
	defer tr.calm()()
	began := tr.now()
	advised, told := began, began
	for ; ; time.Sleep(250 * time.Millisecond) {
		err := condition()
		switch now := tr.now(); {
		case err == nil:
			return
		case now > began+settleLimit:
			doctor := tr.kai("doctor")
			if doctor.code == 0 {
				tr.giveUp(ruleHealthy, "kai doctor exits with 0, but %v", err)
			}
			tr.giveUp(ruleRecovery, "after %v, %v; kai doctor says:\n%.1500s", settleLimit, err, doctor.stdout)
		case now > told+10*time.Second:
			told = now
			tr.logf("waiting, because %v", err)
		case now > advised+3*time.Second:
			tr.followAdvice()
			advised = tr.now()
		}
	}
}

// whole returns an error unless every member is ready and serves, and every partition has its replicas.
func (tr *trial) whole() error {
	for _, m := range tr.present() {
		if ready, reasons := m.Readyz(); !ready {
			return fmt.Errorf("node %s is not ready: %s", m.Name, strings.TrimSpace(reasons))
		}
		m.locked(func() { m.failures = 0 })
	}
	for _, m := range tr.present() {
		var health console.Health
		if err := m.CallAdmin("GET", "/api/health", &health); err != nil {
			return err
		}
		for _, f := range health.Findings {
			serious := (f.Severity == "error" || f.Severity == "critical") && f.ID != "under_replicated"
			if serious && slices.Contains([]string{"cluster", "partitions", "nodes", "disks"}, f.Check) {
				return fmt.Errorf("node %s reports %s: %s", m.Name, f.ID, f.Summary)
			}
		}
		if err := tr.replicated(m); err != nil {
			return err
		}
		if err := tr.probeWrites(m); err != nil {
			return fmt.Errorf("node %s does not serve: %w", m.Name, err)
		}
	}
	return nil
}

// replicated returns an error unless m reports that the members hold as many replicas as they can, and that none moves.
func (tr *trial) replicated(m *member) error {
	var status console.Status
	if err := m.CallAdmin("GET", "/api/status", &status); err != nil || status.Cluster.Quorum == "" {
		return errors.Join(fmt.Errorf("node %s has no cluster", m.Name), err)
	}
	held, members := 0, tr.present()
	for _, n := range status.Nodes {
		if n.Alive && slices.ContainsFunc(members, func(m *member) bool { return m.Admin() == n.AdminAddr }) {
			held += n.Partitions
		}
	}
	want := status.Cluster.Partitions * min(len(members), int(status.Cluster.Quorum[0]-'0'))
	if held != want || status.Moving > 0 {
		return fmt.Errorf("node %s counts %d of %d replicas, and %d moves", m.Name, held, want, status.Moving)
	}
	return nil
}

func (tr *trial) probeWrites(m *member) (refusal error) {
	cl, err := rig.Dial(m.Client())
	if err != nil {
		return err
	}
	defer cl.Close()
	var sets []rig.Command
	for i := range 48 {
		sets = append(sets, rig.Command{Verb: "set", Key: fmt.Sprint("probe:", i), Value: m.Name})
	}
	err = cl.Exchange(rig.TextProtocol, sets, trialPatience, func(_ int, r rig.Reply) {
		if r.Word != "STORED" {
			refusal = errors.New(r.Why)
		}
	})
	return errors.Join(refusal, err)
}

// followAdvice does what docs/troubleshooting.md says for the symptoms of a faulty disk.
func (tr *trial) followAdvice() {
	for _, m := range tr.present() {
		if !m.faulty.Load() {
			continue
		}
		var failures int
		var health console.Health
		m.locked(func() { failures = m.failures })
		_, reasons := m.Readyz()
		_ = m.CallAdmin("GET", "/api/health", &health) // a node that does not answer gives no advice
		switch {
		case failures >= 3 && m == tr.damaged && !tr.plan.meets(redundant):
			tr.logf("node %s says: %s", m.Name, m.Tail(1))
			tr.replaceOnlyDisk(m)
		case failures >= 3 && m == tr.damaged:
			tr.logf("node %s is replaced, because it refuses to start: %s", m.Name, m.Tail(1))
			tr.stop(syscall.SIGKILL, m)
			tr.takeDisk(m)
			tr.start(m)
		case strings.Contains(reasons, intervalAdvice):
			tr.regainVotes(m, -judge.Forever)
		case strings.Contains(reasons, "does not vote"):
			tr.stop(syscall.SIGTERM, m)
			tr.start(m)
		case slices.ContainsFunc(health.Findings, func(f console.Finding) bool { return f.ID == "records_lost" }):
			if !tr.plan.meets(redundant) && m == tr.damaged {
				tr.recoverPartitions(tr.now(), -judge.Forever)
			}
		}
	}
}

// intervalAdvice is how a node says that it may have lost writes which it had not synced.
const intervalAdvice = "KAI_DURABILITY=interval"

// regainVotes follows "Power failed with interval durability" in docs/disaster-recovery.md. The writes before
// synced must remain.
func (tr *trial) regainVotes(m *member, synced time.Duration) {
	defer tr.calm()()
	var silent, others []*member
	for _, other := range tr.present() {
		if _, reasons := other.Readyz(); strings.Contains(reasons, intervalAdvice) {
			silent = append(silent, other)
		} else {
			others = append(others, other)
		}
	}
	replaceable := tr.plan.meets(redundant) && len(silent) == 1 && (tr.damaged == nil || tr.damaged == m)
	if replaceable && tr.probeWrites(others[0]) == nil {
		tr.stop(syscall.SIGKILL, m)
		tr.takeDisk(m)
		tr.start(m)
		return
	}
	struck := tr.now()
	for _, m := range silent {
		tr.confirmRecovery("--admin", m.Admin())
	}
	tr.stop(syscall.SIGTERM, silent...)
	tr.announceLoss(synced, struck)
	tr.start(silent...)
}

// finalAudit reads every key from the whole cluster, from a new snapshot, and from the disks after a crash.
func (tr *trial) finalAudit() {
	defer tr.attend()()
	defer tr.calm()()
	tr.logf("== the final audit")
	tr.settle()
	tr.audit()
	if tr.plan.has("bucket") {
		tr.snapshot(tr.turnOf("audit"))
		tr.checkRetention()
	}
	members := tr.present()
	tr.stop(syscall.SIGKILL, members...)
	tr.exportDisks(members)
	if tr.plan.meets(redundant) && tr.damaged == nil {
		members = members[1:] // which the verdict "healthy" allows
		tr.change(func() { tr.members = members })
	}
	tr.start(members...)
	tr.audit()
}

// audit reads every key by quorum, and then as an ordinary client does.
func (tr *trial) audit() {
	c := tr.newClient("the audit", tr.turnOf("audit"))
	defer c.disconnect()
	c.user, c.direct, c.metaOnly = "auditor", true, true
	unread, why := tr.auditedKeys(""), ""
	for began := tr.now(); len(unread) > 0; time.Sleep(250 * time.Millisecond) {
		progress := len(unread)
		if unread, why = c.readAll(unread); len(unread) < progress {
			began = tr.now()
		} else if tr.followAdvice(); tr.now() > began+rig.Slow {
			broken := map[bool]rule{true: ruleHealthy, false: ruleRecovery}[tr.kai("doctor").code == 0]
			tr.giveUp(broken, "%d keys such as %s cannot be read: %s", len(unread), unread[0], why)
		}
	}
	tr.readContended(c)
	if tr.plan.has("nearest") {
		c.disconnect()
		c.user, c.metaOnly = "", false
		c.readAll(tr.auditedKeys(""))
	}
}

// auditedKeys returns the keys with a prefix whose stored values the ledger knows.
func (tr *trial) auditedKeys(prefix string) []string {
	return slices.DeleteFunc(tr.ledger.Keys(prefix), func(key string) bool {
		return strings.HasPrefix(key, phpSessionPrefix)
	})
}

// erase notes that a flush or an announced loss may have changed any key.
func (tr *trial) erase(p judge.Period) { tr.change(func() { tr.erasures = append(tr.erasures, p) }) }

// announceLoss notes that the writes after from may be gone, by a disaster at struck and its recovery until now.
func (tr *trial) announceLoss(from, struck time.Duration) {
	r := &tr.ledger
	r.Edit(func() {
		if r.WrongClocks {
			from = -judge.Forever
		}
		r.Losses = append(r.Losses, judge.Loss{From: min(from, struck), Struck: struck, Ended: tr.now()})
	})
	tr.erase(judge.Between(struck, tr.now()))
	tr.logf("the writes after %.3f s may be lost", max(from, 0).Seconds())
}

// judge applies the rules that need the whole history, and writes that into dir.
func (tr *trial) judge(dir string) {
	tr.result.Reads = tr.ledger.JudgeReads(tr.report)
	undecided := tr.judgeContended(dir)
	tr.judgeAlarms()
	for _, leak := range tr.traces.take() {
		tr.report(ruleSecrecy, "the collector", leak)
	}
	for _, n := range tr.Nodes {
		if found := judge.EncodingsOfKeys([]byte(n.Logged())); len(found) > 0 {
			tr.report(ruleSecrecy, "the log", fmt.Sprintf("%s as %v", filepath.Base(n.Log), found))
		}
	}
	if tr.result.Reads < 100 {
		tr.result.Doubt = fmt.Sprintf("only %d reads were answered", tr.result.Reads)
	}
	if undecided != "" {
		tr.result.Doubt = "the search for an order of the commands on " + undecided + " took too long"
	}
	if tr.result.Slow = tr.watch.slowness(); tr.result.Slow != "" {
		if !slices.ContainsFunc(tr.result.Findings, func(f finding) bool { return !timed(f.Rule) }) {
			tr.result.Findings, tr.result.Excused = nil, tr.result.Findings
		}
	}
	file, err := os.Create(filepath.Join(dir, "history.txt"))
	tr.Check(err)
	tr.Check(errors.Join(tr.ledger.Dump(file), file.Close()))
}

// judgeContended searches for a linearization of each contended key, and returns one for which it could not tell.
func (tr *trial) judgeContended(dir string) (undecided string) {
	h := tr.contended
	keys := h.ByKey()
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		ops := beforeErasures(keys[key], tr.erasures, h.Now())
		why := judge.TokensClash(ops)
		switch judge.Order(ops, 20*time.Second) {
		case porcupine.Illegal:
			why = fmt.Sprintf("its %d commands fit no order", len(ops))
		case porcupine.Unknown:
			undecided = key
		}
		if why != "" {
			slices.SortFunc(ops, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
			var text strings.Builder
			for _, op := range ops {
				fmt.Fprintf(&text, "%.4f to %.4f s: %q\n", time.Duration(op.Call).Seconds(),
					time.Duration(op.Return).Seconds(), judge.Memcache().DescribeOperation(op.Input, op.Output))
			}
			tr.Check(os.WriteFile(filepath.Join(dir, "contended.txt"), []byte(text.String()), 0o644))
			tr.report(ruleLinearizable, "", fmt.Sprintf("%s: %s; see contended.txt", key, why))
			return ""
		}
	}
	return undecided
}

// beforeErasures returns a key's operations up to the first erasure that can concern it. Those that were under way then
// may or may not have taken effect before.
func beforeErasures(ops []porcupine.Operation, erasures []judge.Period, end int64) (kept []porcupine.Operation) {
	first, cut := end, end
	for _, op := range ops {
		first = min(first, op.Call)
	}
	for _, e := range erasures {
		if int64(e.To) > first {
			cut = min(cut, int64(e.From))
		}
	}
	for _, op := range ops {
		if op.Return >= cut {
			op.Return, op.Output = end, rig.Reply{Fate: rig.Unknown, Why: "no reply, or none before an erasure"}
		}
		if op.Call < cut && (op.Return < cut || !op.Input.(rig.Command).Retrieves()) {
			kept = append(kept, op)
		}
	}
	return kept
}

// machineWatch measures how much a thread of this process is delayed.
type machineWatch struct {
	cpu, wall, longest time.Duration
}

func (w *machineWatch) run(ctx context.Context) {
	runtime.LockOSThread()
	threadTime := func() time.Duration {
		var t unix.Timespec
		_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // this clock always exists
		return time.Duration(t.Nano())
	}
	const pause, work = 500 * time.Millisecond, 5 * time.Millisecond
	for ctx.Err() == nil {
		began := time.Now()
		time.Sleep(pause)
		for until := threadTime() + work; threadTime() < until; {
		}
		took := time.Since(began) - pause
		w.cpu, w.wall, w.longest = w.cpu+work, w.wall+took, max(w.longest, took)
	}
}

// slowness says why the machine was too slow for the rules with a time limit, if it was.
func (w *machineWatch) slowness() string {
	if w.longest < time.Second && w.wall < 6*w.cpu {
		return ""
	}
	return fmt.Sprintf("the machine was slow: work took %.1f times its CPU time, and once %v",
		w.wall.Seconds()/w.cpu.Seconds(), w.longest.Round(time.Millisecond))
}

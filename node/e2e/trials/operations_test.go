//go:build linux && (amd64 || arm64)

package trials

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"kai/node/console"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// insist runs a command that may fail during a fault, and must succeed once the cluster has settled.
func (tr *trial) insist(command string, args ...string) kaiRun {
	if tr.calmDepth == 0 {
		if r := tr.kai(command, args...); r.code == 0 {
			return r
		}
	}
	defer tr.calm()()
	return tr.succeeded(tr.onceSettled(command, args...))
}

// onceSettled runs a command when the cluster has settled. The caller keeps the trial calm.
func (tr *trial) onceSettled(command string, args ...string) kaiRun {
	tr.settle()
	tr.awaitConfirmedTime()
	r := tr.kai(command, args...)
	if r.code != 0 && tr.damaged != nil { // the command may have been the first to meet the damage
		tr.settle()
		r = tr.kai(command, args...)
	}
	return r
}

// awaitConfirmedTime waits for the minute in which nodes doubt a forward step of their clocks, and refuse snapshots.
func (tr *trial) awaitConfirmedTime() {
	doubts := func(m *member) bool {
		var status console.Status
		err := m.CallAdmin("GET", "/api/status", &status)
		return err == nil && !status.ClusterTime.IsZero() && status.ClusterTime.Before(status.Now)
	}
	confirmed := func() bool { return !slices.ContainsFunc(tr.present(), doubts) }
	if tr.plan.has("wrong-clock") && !rig.Within(settleLimit, confirmed) {
		tr.giveUp(ruleRecovery, "a node has not confirmed its time after %v", settleLimit)
	}
}

func (tr *trial) succeeded(r kaiRun) kaiRun {
	if r.code != 0 {
		tr.giveUp(ruleCommands, "%v", r)
	}
	return r
}

// roll restarts one member after the other, as docs/stopping.md says.
func (tr *trial) roll(whileStopped func(*member)) {
	tr.settle()
	for _, m := range tr.present() {
		tr.stop(syscall.SIGTERM, m)
		whileStopped(m)
		tr.requireService()
		tr.start(m)
		tr.secondFault("rolling restart", 2*time.Second)
		tr.awaitSettled(m)
	}
	tr.settle()
}

// awaitSettled waits until kai settled, asked of the node that was started last, allows taking another node away. With
// a binary that lacks the command, it waits for a whole cluster.
func (tr *trial) awaitSettled(m *member) {
	help := tr.execute(kaiRun{command: "settled", args: []string{"--help"}, quiet: true})
	if !strings.Contains(help.stdout, "kai settled") {
		tr.settle()
		return
	}
	tr.await(func() error {
		r := tr.execute(kaiRun{command: "settled", args: []string{"--wait", "3s", "--admin", m.Admin()}, quiet: true})
		if r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	tr.logf("node %s says that the cluster has settled", m.Name)
}

func (tr *trial) rollingRestart(t *turn) {
	tr.roll(func(*member) { time.Sleep(t.upTo(5 * time.Second)) })
}

func (tr *trial) upgrade() {
	use := func(m *member) { m.locked(func() { m.binary = os.Getenv("KAI_E2E_BIN") }) }
	tr.roll(use)
	for _, m := range tr.withSpares() {
		use(m)
	}
	tr.traces.take() // the previous release exports keys
}

func (tr *trial) stopAll(t *turn) { tr.restart(t, syscall.SIGTERM, tr.present()) }

// scale adds a node, and drains and removes one.
func (tr *trial) scale(t *turn) {
	func() {
		defer tr.calm()()
		tr.settle()
		tr.join(tr.spare)
	}()
	tr.secondFault("scale-out", 3*time.Second)
	time.Sleep(t.upTo(10 * time.Second))
	tr.awaitSettled(tr.spare)
	tr.shrink(t)
}

// join starts a spare node as a member, and waits until it has found the cluster.
func (tr *trial) join(m *member) {
	defer tr.calm()() // a newcomer that finds no peer could bootstrap a cluster of its own
	tr.setMembers(append(tr.present(), m))
	tr.start(m)
	rig.Within(rig.Slow, func() bool {
		var status console.Status
		return m.CallAdmin("GET", "/api/status", &status) == nil && status.Cluster.ID != ""
	})
}

// shrink drains and removes a member, which becomes the spare again.
func (tr *trial) shrink(t *turn) {
	tr.settle()
	m := oneOf(t, tr.present()...)
	r, struck := tr.kaiUnderFault("drain", "--admin", m.Admin(), "--shrink")
	if struck || r.code != 0 { // a restart cancels a drain
		tr.drainAgain(m)
	}
	tr.remove(t, m)
	tr.spare = m
	tr.settle()
}

// drainAgain cancels what a fault has left of a drain, and repeats it in a whole cluster.
func (tr *trial) drainAgain(m *member) {
	defer tr.calm()()
	tr.kai("drain", "--admin", m.Admin(), "--undo") // it fails if the node is restarting, which does the same
	tr.insist("drain", "--admin", m.Admin(), "--shrink")
}

// remove stops a member, and deletes its disk.
func (tr *trial) remove(t *turn, m *member) {
	tr.stop(oneOf(t, syscall.SIGTERM, syscall.SIGKILL), m)
	tr.deleteDisks(m)
	tr.setMembers(slices.DeleteFunc(tr.present(), func(other *member) bool { return other == m }))
	if tr.damaged == m {
		tr.damaged = nil
	}
}

// flush sends flush_all, at times with a delay.
func (tr *trial) flush(t *turn) {
	delay := oneOf(t, 0, 0, 3*time.Second)
	if tr.plan.has("wrong-clock") {
		delay = 0
	}
	if t.chance(.5) {
		tr.settle()
	}
	cl, err := rig.Dial(tr.anyRunning().Client())
	if t.void = err != nil; t.void {
		return
	}
	defer cl.Close()
	flush := judge.Access{Kind: judge.Wrote, Call: tr.now(), Fate: rig.Unknown, By: judge.Flusher}
	line := ""
	if err = cl.Conn.SetDeadline(time.Now().Add(rig.Slow)); err == nil {
		if _, err = fmt.Fprintf(cl.Conn, "flush_all %d\r\n", delay/time.Second); err == nil {
			line, err = cl.Line()
		}
	}
	tr.logf("flush_all %v is answered %q (error: %v)", delay, line, err)
	if t.void = strings.Contains(line, "(not applied)"); t.void {
		return
	}
	if delay > 0 {
		time.Sleep(delay + judge.ExpirySlack)
	}
	erasure := judge.Between(flush.Call, judge.Forever)
	if flush.Return = tr.now(); line == "OK" {
		flush.Fate, erasure.To = rig.Definite, flush.Return
	}
	tr.ledger.Edit(func() { tr.ledger.Flushes = append(tr.ledger.Flushes, flush) })
	tr.erase(erasure)
}

// flushInDoubt reports whether a flush with an unknown outcome may still remove any key.
func (tr *trial) flushInDoubt() bool {
	return slices.ContainsFunc(tr.ledger.Flushes, func(f judge.Access) bool { return f.Fate != rig.Definite })
}

// export reads the running cluster with kai export and kai keys.
func (tr *trial) export(*turn) {
	path := filepath.Join(tr.Dir, "export.jsonl")
	run := tr.insist("export", path)
	tr.judgeExport("kai export", path, run.Period, run.To-run.From)

	// Only the absence of a key says something about its value.
	listing := tr.insist("keys", "--prefix", "ledger:")
	listed := strings.Fields(listing.stdout)
	for _, key := range tr.auditedKeys("ledger:") {
		if !slices.Contains(listed, key) {
			tr.ledger.Add(key, judge.Access{Kind: judge.ReadCopy, Call: listing.From, Return: listing.To,
				By: "kai keys"})
		}
	}
}

// diskExport is the reader of an export of data directories.
const diskExport = "kai export --from"

// exportStopped stops a whole cluster under load, and exports its disks.
func (tr *trial) exportStopped(t *turn) {
	defer tr.calm()()
	tr.settle()
	members := tr.present()
	tr.stop(oneOf(t, syscall.SIGKILL, syscall.SIGTERM), members...)
	t.void = !tr.exportDisks(members)
	tr.start(members...)
}

// exportDisks reads every key from the disks of all members, which have stopped, and reports whether it could. The
// command may announce an incomplete result only for a reason in docs/import-export.md.
func (tr *trial) exportDisks(members []*member) bool {
	help := tr.execute(kaiRun{command: "export", args: []string{"--help"}, quiet: true})
	if !strings.Contains(help.stdout, "--from ") {
		return false // an earlier release
	}
	path := filepath.Join(tr.Dir, "disks.jsonl")
	args := []string{path}
	for _, m := range members {
		args = append(args, "--from", m.Data)
	}
	run := tr.kai("export", args...)
	// With power cuts, the command has another boot ID than the nodes, so it cannot tell a kill from a crash.
	mayLack := tr.damaged != nil || tr.plan.meets("interval-durability power-cut|fail-calls") ||
		tr.plan.has("bucket-rates") && strings.Contains(run.stderr, "still loading a snapshot")
	complete := run.code == 0 || run.code == 1 && tr.plan.has("purge") && doubtsOnlyAge(run.stderr)
	if complete {
		tr.judgeExport(diskExport, path, run.Period, 0)
	} else if run.code != 1 || !mayLack {
		tr.report(ruleCommands, diskExport, run.String())
	}
	return complete
}

// doubtsOnlyAge reports whether an export's only doubt is that some directories may be old copies, which is how they
// look after an interrupted purge. They are not old, so the export must be complete.
func doubtsOnlyAge(stderr string) bool {
	findings := regexp.MustCompile(`(?m)^warning: .*\((partition \d+|\d+ partitions)\)$`).FindAllString(stderr, -1)
	isOther := func(finding string) bool { return !strings.Contains(finding, "unless it is an older copy") }
	return len(findings) > 0 && !slices.ContainsFunc(findings, isOther)
}

// judgeExport counts a file as a read of every key, and removes it. See attributesShown for the delay.
func (tr *trial) judgeExport(by, path string, during judge.Period, delay time.Duration) {
	file, err := os.Open(path)
	tr.must(err)
	hits := map[string]judge.Access{}
	for records := json.NewDecoder(file); ; {
		var record struct {
			Key, Value string
			Flags      uint32
			Expires    int64
		}
		if err := records.Decode(&record); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			tr.giveUp(ruleReplies, "%s has written an invalid file: %v", by, err)
		}
		exported := rig.Metadata{HasFlags: true, HasExpiry: true, Flags: record.Flags, Expires: record.Expires}
		shown := tr.attributesShown(exported, delay)
		hits[record.Key] = judge.Access{Value: judge.ValueID(record.Value), Attributes: shown}
	}
	tr.must(errors.Join(file.Close(), os.Remove(path)))
	for _, key := range tr.auditedKeys("") {
		read := hits[key]
		read.Kind, read.Call, read.Return, read.By = judge.ReadCopy, during.From, during.To, by
		tr.ledger.Add(key, read)
	}
}

// newRecords returns sets of keys that no client uses, and their prefix.
func (tr *trial) newRecords(c *trialClient, class string) (prefix string, sets []rig.Command) {
	prefix = fmt.Sprint(class, tr.serial.Add(1))
	for i := range 40 {
		value := c.newValue(oneOf(c.turn, 30, 30, 10_000))
		sets = append(sets, c.withAttributes(rig.Command{Verb: "set", Key: trialKey(prefix, i), Value: value}))
	}
	return prefix + ":", sets
}

// readBack reads the whole records of the keys with a prefix. It leaves those without an answer to the final audit.
func (tr *trial) readBack(name string, t *turn, prefix string) {
	c := tr.newClient(name, t)
	c.user, c.direct, c.metaOnly = "auditor", true, true
	c.readAll(tr.auditedKeys(prefix))
}

// importCheck is the client that reads the keys after an import.
const importCheck = "the check of an import"

// importAndDelete stores records with kai import, and may delete them again with kai delete --prefix.
func (tr *trial) importAndDelete(t *turn) {
	c := tr.newClient("kai import", t)
	prefix, sets := tr.newRecords(c, "import")
	var lines strings.Builder
	for _, q := range sets {
		fmt.Fprintf(&lines, `{"key":%q,"value":%q,"flags":%d,"expires":%d}`+"\n", q.Key, q.Value, q.Flags, q.TTL)
	}
	recordAll := func(verb string, run kaiRun) {
		for _, q := range sets {
			q.Verb = verb
			r := rig.SuccessOf(q)
			if run.code != 0 {
				r = rig.Reply{Fate: rig.Unknown}
			}
			c.record(q, r, run.Period)
		}
	}
	recordAll("set", tr.execute(kaiRun{command: "import", stdin: lines.String()}))
	tr.readBack(importCheck, t, prefix)
	if t.chance(.5) {
		c.name = "kai delete"
		recordAll("delete", tr.kai("delete", "--prefix", prefix, "--yes"))
	}
}

// createSnapshot returns the name of a new snapshot, and when the operator asked for it.
func (tr *trial) createSnapshot() (name string, asked time.Duration) {
	var created struct{ Snapshot string }
	run := kaiRun{code: 1}
	if tr.calmDepth == 0 { // a fault may keep it waiting for good
		run, _ = tr.kaiUnderFault("backup create", "--wait", "20s", "-o", "json")
	}
	if run.code != 0 {
		defer tr.calm()()
		run = tr.insist("backup create", "--wait", "2m", "-o", "json")
	}
	tr.decode(run, &created)
	tr.retained = append(tr.retained, created.Snapshot)
	return created.Snapshot, run.From
}

// mayBePruned reports whether a command may have failed because the nodes have pruned the snapshot that it names.
func (tr *trial) mayBePruned(name string) bool {
	return tr.plan.has("keep") && !tr.listSnapshots()[name]
}

// listSnapshots returns the names of the snapshots in the bucket. The listing also names parents that are gone.
func (tr *trial) listSnapshots() map[string]bool {
	var listed []struct{ Snapshot string }
	tr.decode(tr.insist("backup list", "-o", "json"), &listed)
	names := map[string]bool{}
	for _, s := range listed {
		names[s.Snapshot] = true
	}
	return names
}

// withSnapshot is insist for a command that names a snapshot. It reports whether that was still there.
func (tr *trial) withSnapshot(name, command string, args ...string) (kaiRun, bool) {
	r, _ := tr.kaiUnderFault(command, args...)
	if r.code != 0 && !tr.mayBePruned(name) {
		defer tr.calm()()
		r = tr.onceSettled(command, args...)
		if r.code != 0 && !tr.mayBePruned(name) {
			tr.succeeded(r)
		}
	}
	return r, r.code == 0
}

// snapshot takes a snapshot, verifies it, and reads every key from it.
func (tr *trial) snapshot(t *turn) {
	name, asked := tr.createSnapshot()
	path := filepath.Join(tr.Dir, "snapshot.jsonl")
	tr.withSnapshot(name, "backup verify", name, "--read-data")
	run, read := tr.withSnapshot(name, "export", "--snapshot", name, path)
	if t.void = !read; read {
		tr.judgeExport("a snapshot", path, judge.Between(asked, run.To), 0)
	}
}

func (tr *trial) drill(*turn) {
	if name, _ := tr.createSnapshot(); tr.plan.has("shared-bucket") {
		tr.withSnapshot(name, "backup drill", name)
	} else {
		tr.insist("backup drill")
	}
}

// prune removes old snapshots and their packs, and then verifies the snapshots that are left.
func (tr *trial) prune(*turn) {
	tr.createSnapshot()
	tr.retained = nil
	if tr.plan.meets("throttled") { // a snapshot may outlast a short grace period
		tr.insist("backup prune", "--keep", "1")
		return
	}
	const grace = 6 * time.Second
	defer tr.calm()()
	tr.settle()
	time.Sleep(grace) // the packs of that snapshot are then old enough to be marked
	tr.createSnapshot()
	tr.retained = nil
	intact := tr.verifiedSnapshots()
	for round := range 2 { // the first marks packs, and the second deletes them
		time.Sleep(time.Duration(round) * (grace + time.Second))
		tr.insist("backup prune", "--keep", "1", "--grace", grace.String())
	}
	verified := tr.verifiedSnapshots()
	for name := range tr.listSnapshots() {
		if !intact[name] || verified[name] {
			continue
		}
		verify, broken := tr.kai("backup verify", name, "--read-data").String(), ruleCommands
		if strings.Contains(verify, "is damaged") { // which a slow machine does not explain
			broken = rulePrune
		}
		tr.report(broken, "", verify)
	}
}

// verifiedSnapshots returns the names of the snapshots that can be read in full.
func (tr *trial) verifiedSnapshots() map[string]bool {
	names := tr.listSnapshots()
	for name := range names {
		names[name] = tr.kai("backup verify", name, "--read-data").code == 0
	}
	return names
}

// backupStatus returns what a member says about the backups.
func (tr *trial) backupStatus() (status console.Backup) {
	answer := struct{ Backup *console.Backup }{&status}
	_ = tr.anyRunning().CallAdmin("GET", "/api/status", &answer) // it may be down, and then promises nothing
	return status
}

// recoveryPoint returns a time before which the bucket has every acknowledged write.
func (tr *trial) recoveryPoint() time.Duration {
	if point := tr.backupStatus().RecoveryPoint; point != nil {
		return tr.at(*point)
	}
	return -judge.Forever
}

func (tr *trial) awaitRecoveryPoint(after time.Duration) {
	passed := func() bool { return tr.recoveryPoint() > after }
	if rig.Within(15*time.Second, passed) {
		return
	}
	defer tr.calm()()
	if tr.settle(); !rig.Within(settleLimit, passed) {
		tr.giveUp(ruleRecovery, "the recovery point stays at %v", tr.backupStatus().RecoveryPoint)
	}
}

// rotateKey follows docs/backup.md.
func (tr *trial) rotateKey(t *turn) {
	current := newSecret()
	tr.set("KAI_BACKUP_KEY=" + current + "," + tr.setting("KAI_BACKUP_KEY"))
	tr.rollingRestart(t)
	tr.createSnapshot()
	var keys []struct{ Configured, Removable bool }
	tr.decode(tr.insist("backup keys", "-o", "json"), &keys)
	needed := 0
	for _, key := range keys {
		if key.Configured && !key.Removable {
			needed++
		}
	}
	if needed == 1 {
		tr.set("KAI_BACKUP_KEY=" + current)
		tr.rollingRestart(t)
	}
}

// moveBucket follows docs/backup.md.
func (tr *trial) moveBucket(t *turn) {
	if t.void = !strings.Contains(tr.kai("backup register", "--help").stdout, "--confirm"); t.void {
		return // an earlier release
	}
	defer tr.calm()()
	tr.settle()
	members := tr.present()
	tr.stop(syscall.SIGTERM, members...)
	tr.newDirectoryBucket()
	tr.retained = nil
	tr.start(members...)
	for _, m := range members {
		rig.Within(rig.Slow, func() bool { _, err := m.Status(); return err == nil })
	}
	for _, m := range members {
		tr.succeeded(tr.kai("backup register", "--confirm", "e2e", "--admin", m.Admin()))
	}
	tr.createSnapshot()
}

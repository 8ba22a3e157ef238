//go:build linux && (amd64 || arm64)

package trials

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"kai/node/console"
	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// takeDisks is takeDisk for several members.
func (tr *trial) takeDisks(members []*member) (disks []string) {
	for _, m := range members {
		disks = append(disks, tr.takeDisk(m))
	}
	tr.damaged = nil
	return disks
}

// startNextGeneration starts empty nodes after a seal. The sealed disks may return first, and must serve nothing.
func (tr *trial) startNextGeneration(t *turn, disks []string, settings ...string) {
	members := tr.present()
	if t.chance(.5) {
		func() {
			defer tr.calm()() // a sealed node that cannot reach the bucket serves
			for i, m := range members {
				tr.returnDisk(m, disks[i])
			}
			tr.start(members...)
			time.Sleep(t.between(2*time.Second, 8*time.Second))
			tr.stop(syscall.SIGKILL, members...)
			tr.deleteDisks(members...)
		}()
	}
	for _, disk := range disks {
		tr.must(os.RemoveAll(disk))
	}
	tr.set(settings...)
	tr.start(members...)
	tr.secondFault("start from a snapshot", 3*time.Second)
	time.Sleep(t.upTo(10 * time.Second))
	tr.settle()
}

// repartition follows docs/scaling.md.
func (tr *trial) repartition(t *turn) {
	tr.settle()
	if tr.kai("backup seal", "--confirm", "e2e", "--wait", "30s").code != 0 {
		defer tr.calm()()
		// The seal may have been written although the command has failed, and then the cluster does not settle.
		if tr.kai("backup seal", "--confirm", "e2e", "--wait", "30s").code != 0 {
			tr.insist("backup seal", "--confirm", "e2e")
		}
	}
	members := tr.present()
	tr.stop(oneOf(t, syscall.SIGTERM, syscall.SIGKILL), members...)
	tr.startNextGeneration(t, tr.takeDisks(members), fmt.Sprint("KAI_PARTITIONS=", oneOf(t, 1, 8, 64)))
}

// loseAll follows "All nodes and disks are lost" in docs/disaster-recovery.md.
func (tr *trial) loseAll(t *turn) {
	tr.createSnapshot()
	time.Sleep(t.between(0, 8*time.Second))
	members, point, struck := tr.present(), tr.recoveryPoint(), tr.now()
	tr.stop(syscall.SIGKILL, members...)
	disks := tr.takeDisks(members)
	tr.announceLoss(max(point, tr.sealLost()), struck)
	tr.startNextGeneration(t, disks)
}

// sealLost ends the generation without its nodes, and returns the time up to which the bucket is said to be complete.
func (tr *trial) sealLost() time.Duration {
	defer tr.calm()()
	var sealed struct{ Cut time.Time }
	tr.decode(tr.succeeded(tr.kai("backup seal", "--lost", "--confirm", "e2e", "--wait", "0", "-o", "json")), &sealed)
	return tr.at(sealed.Cut)
}

// replaceOnlyDisk follows the advice of a single node that refuses its damaged disk: it starts empty, from the bucket
// if there is one.
func (tr *trial) replaceOnlyDisk(m *member) {
	kept, struck := -judge.Forever, tr.now()
	tr.stop(syscall.SIGKILL, m)
	tr.takeDisks([]*member{m})
	if tr.plan.has("bucket") {
		kept = tr.sealLost()
	}
	tr.announceLoss(kept, struck)
	tr.start(m)
}

// loseQuorum follows "Partitions have lost their quorum", with one survivor.
func (tr *trial) loseQuorum(t *turn) {
	tr.settle()
	members := tr.present()
	t.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	if t.void = members[0] == tr.damaged; t.void {
		return
	}
	time.Sleep(t.upTo(5 * time.Second))
	point, struck := tr.recoveryPoint(), tr.now()
	tr.stop(syscall.SIGKILL, members[1:]...)
	tr.deleteDisks(members[1:]...)
	tr.damaged = nil
	defer tr.calm()()
	time.Sleep(tr.replaceAfter() + 2*time.Second)
	rig.Within(rig.Slow, func() bool {
		var lost console.Recovery
		tr.followAdvice()
		time.Sleep(time.Second)
		return json.Unmarshal([]byte(tr.kai("recover", "-o", "json").stdout), &lost) == nil &&
			lost.Refused == "" && lost.Pending == 0 && len(lost.Awaited) == 0
	})
	tr.recoverPartitions(struck, point)
	tr.start(members[1:]...)
	tr.secondFault("recovery", 5*time.Second)
	tr.settle()
}

// recoverPartitions accepts the loss of the writes after a recovery point.
func (tr *trial) recoverPartitions(struck, point time.Duration) {
	defer tr.calm()()
	defer func() { tr.announceLoss(point, struck) }()
	tr.confirmRecovery()
}

// uninformedAdvice is how a node refuses a recovery until it has heard from all live nodes since its start.
const uninformedAdvice = "have sent their partition configurations yet; retry shortly"

// confirmRecovery runs kai recover --confirm, and follows the advice of a node that has only just started. Any other
// failure breaks the rule at once.
func (tr *trial) confirmRecovery(args ...string) {
	var r kaiRun
	rig.Within(rig.Slow, func() bool {
		r = tr.kai("recover", append([]string{"--confirm", "e2e"}, args...)...)
		return r.code == 0 || !strings.Contains(r.stderr, uninformedAdvice)
	})
	tr.succeeded(r)
}

// loseUnattended loses all nodes or all but one, and waits for the recovery of docs/disaster-recovery.md.
func (tr *trial) loseUnattended(t *turn) {
	tr.createSnapshot()
	tr.awaitRecoveryPoint(tr.now())
	tr.settle()
	members := tr.present()
	if tr.plan.has("nodes") && !tr.plan.has("fragile") && t.chance(.5) && members[0] != tr.damaged {
		members = members[1:]
	}
	point, struck := tr.recoveryPoint(), tr.now()
	tr.stop(syscall.SIGKILL, members...)
	tr.deleteDisks(members...)
	tr.damaged = nil
	tr.start(members...)
	defer tr.calm()()
	tr.secondFault("unattended recovery", 100*time.Second)
	reported := tr.backupStatus().PossibleLoss
	rig.Within(90*time.Second+settleLimit, func() bool {
		time.Sleep(time.Second)
		tr.followAdvice()
		reported = tr.backupStatus().PossibleLoss
		return reported != nil
	})
	if reported == nil {
		tr.announceLoss(-judge.Forever, struck)
		tr.giveUp(ruleRecovery, "no unattended recovery is reported: %.1500s", tr.kai("doctor").stdout)
	}
	tr.announceLoss(max(point, tr.at(reported.From)), struck)
	tr.settle()
	tr.insist("backup acknowledge")
}

// salvage damages the snapshot of a hibernation, and gives the empty nodes the old disks, which loses nothing.
func (tr *trial) salvage(t *turn) {
	defer tr.calm()()
	tr.settle()
	members := tr.present()
	tr.stop(syscall.SIGTERM, members...)
	if t.void = !tr.hibernated() || tr.damaged != nil; t.void {
		tr.start(members...)
		return
	}
	disks := tr.takeDisks(members)
	manifest := rig.NewestManifest(tr.T, tr.bucket.directory())
	rig.DamageRecords(tr.T, tr.bucket.directory(), manifest)
	tr.start(members...)
	time.Sleep(t.between(0, 20*time.Second))
	var r kaiRun
	for _, disk := range disks {
		if r = tr.kai("backup salvage", manifest.Snapshot, "--from", disk); r.code == 0 {
			break
		}
	}
	tr.succeeded(r)
	tr.secondFault("salvage", 3*time.Second)
	tr.settle()
}

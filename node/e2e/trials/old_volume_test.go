//go:build linux && (amd64 || arm64)

package trials

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"kai/node/internal/test/rig"
)

// oldVolume starts a member on a copy of its disk from an earlier start. It must be rejected, also after all its peers
// have restarted. The operator then follows the advice: the member gets its current disk back, or an empty one.
func (tr *trial) oldVolume(t *turn) {
	defer tr.calm()()
	m := tr.expendable(t)
	t.void = tr.damaged != nil // that disk may be refused for another reason
	if t.void {
		return
	}
	old := m.Data + "-old"
	for i := range oneOf(t, 1, 2, 3) {
		tr.stop(oneOf(t, syscall.SIGKILL, syscall.SIGTERM), m)
		if i == 0 {
			tr.must(rig.RunQuietly("cp", "-a", "--sparse=always", m.Data, old))
		}
		tr.start(m)
		tr.settle()
	}
	time.Sleep(t.between(2*time.Second, 8*time.Second))
	tr.stop(syscall.SIGKILL, m)
	current := tr.takeDisk(m)
	tr.returnDisk(m, old)
	if t.chance(.5) {
		tr.requireRejection(m)
	}
	tr.restartPeers(t, m)
	tr.requireRejection(m)
	tr.deleteDisks(m)
	if t.chance(.5) {
		tr.returnDisk(m, current)
	}
	tr.must(os.RemoveAll(current))
	tr.start(m)
	tr.readBackLedger(t)
}

// restartPeers restarts the other members at once, so that none can learn by gossip what it has forgotten.
func (tr *trial) restartPeers(t *turn, stopped *member) {
	peers := slices.DeleteFunc(tr.present(), func(m *member) bool { return m == stopped })
	if tr.plan.meets("power-cut !interval-durability") {
		tr.cutPower(t, peers...)
	} else {
		tr.stop(syscall.SIGKILL, peers...)
	}
	tr.start(peers...)
	for _, peer := range peers {
		tr.await(func() error { _, err := peer.Status(); return err })
	}
}

// requireRejection lets the supervisor start a member until it has exited three times because of its old disk. If such
// starts were counted, the disk would catch up with the current one.
func (tr *trial) requireRejection(m *member) {
	const attempts, reason = 3, "rolled back"
	m.rolledBack.Store(true)
	defer m.rolledBack.Store(false)
	m.locked(func() { m.failures = 0 })
	logged := fileSize(m.Log)
	tr.start(m)
	rejected := rig.Within(settleLimit, func() (done bool) {
		if ready, _ := m.Readyz(); ready && tr.probeWrites(m) == nil {
			tr.giveUp(ruleOldVolume, "node %s is ready and serves on an old copy of its disk", m.Name)
		}
		m.locked(func() {
			done = m.failures >= attempts && m.current == nil
			m.wanted = !done
		})
		return done
	})
	if !rejected || !strings.Contains(m.Logged()[logged:], reason) {
		tr.giveUp(ruleRecovery, "node %s does not exit and say that its disk was %s: %s", m.Name, reason, m.Tail(1))
	}
}

package fleet

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/test/fleet/history"
)

// This file is the referee's view of successive generations, and of unattended recoveries.

// noticeWithin is how long a node may need to see that its generation has ended, once its bucket works again.
const noticeWithin = 35 * time.Second

type generations struct {
	// decisions counts the unattended recoveries, and sealed those of them that are complete.
	decisions, sealed atomic.Int32
	// forsaken makes a recovery cost the recent writes of all partitions, although their disks exist.
	forsaken atomic.Bool

	mu     sync.Mutex
	newest uint32        // that has answered a client
	since  time.Duration // when it first did
}

// withAutoRecovery turns KAI_AUTO_RECOVER on in half of the plans that allow it. Without a cloud that lists the
// machines, the setting outlasts every storm.
func (p Plan) withAutoRecovery() Plan {
	if d := newDice(p.Seed, 47); p.BackupContinuous > 0 && d.chance(50) {
		if p.AutoRecover, p.Cloud = 4*time.Minute, d.chance(70); p.Cloud {
			p.AutoRecover = 90 * time.Second
		}
	}
	return p
}

// listMachines is the answer of discovery.
func (f *fleet) listMachines(context.Context) (addrs []string, err error) {
	for _, m := range f.all() {
		addrs = append(addrs, at(m.ip, gossipPort))
	}
	return addrs, nil
}

// checkGeneration fails the run if a node that reaches the bucket has served a command that was sent after a later
// generation had begun to serve.
func (f *fleet) checkGeneration(m *machine, sent time.Duration) {
	p, g := m.running(), &f.generations
	if !p.opened() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	own := p.Data().Founding.Generation
	stale := own < g.newest && sent > g.since
	excused := f.excuses(staleGeneration, stale && f.now()-time.Duration(m.outages.felt.Load()) <= noticeWithin)
	switch {
	case own > g.newest:
		g.newest, g.since = own, f.now()
	case stale && !excused:
		f.fail(fmt.Errorf("two generations serve: %s of generation %d reaches the bucket, but %d has served since %s",
			m, own, g.newest, g.since))
	}
}

// followRecoveries tells the history what each unattended recovery may lose: only writes to the partitions that had
// lost a quorum, and only after both the recovery point and the start of the reported interval.
func (f *fleet) followRecoveries() {
	b, g := f.refereeBucket.bucket, &f.generations
	var lost []int
	for f.poll(500 * time.Millisecond) {
		decided := f.decided()
		if len(decided) == int(g.sealed.Load()) {
			continue
		}
		r := decided[g.sealed.Load()]
		if int(g.decisions.Swap(int32(len(decided)))) < len(decided) {
			f.note("unattended recovery is decided", "generation", r.Number)
		}
		lost = append(lost, f.lostPartitions()...)
		d, err := r.Decision(f.ctx, b)
		if seal, _ := generation.SealOf(f.ctx, b, clusterName, r.Number); seal == nil || err != nil {
			continue
		}
		partitions, all := lost, g.forsaken.Load()
		f.history.AddRecovery(history.Recovery{
			Point: max(f.recoveryPoint(), d.From.Sub(f.began)-f.Skew), At: f.now(),
			Spares: func(key string) bool {
				return !all && !slices.Contains(partitions, int(ring.PartitionOf(ring.Hash([]byte(key)), f.Partitions)))
			},
		})
		f.note("unattended recovery is complete", "generation", r.Number)
		lost = nil
		g.sealed.Add(1)
	}
}

func (f *fleet) decided() []backup.Recovery {
	all, _ := backup.Recoveries(f.ctx, f.refereeBucket.bucket, clusterName) // it fails only when the run has ended
	return slices.DeleteFunc(all, func(r backup.Recovery) bool { return !r.Decided })
}

// awaitAutoRecovery waits for the nodes to replace a generation that has lost a quorum.
func (f *fleet) awaitAutoRecovery(sealedBefore int32) error {
	f.storms.Wait()
	for began := f.now(); f.generations.sealed.Load() == sealedBefore; {
		if waited := f.now() - began; waited > 2*f.AutoRecover+patience || !f.sleep(time.Second) {
			return fmt.Errorf("no unattended recovery after %s: %s", waited, f.all()[0].reasons())
		}
	}
	return nil
}

//go:build linux && (amd64 || arm64)

package trials

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"kai/node/internal/test/grouptest"
	"kai/node/internal/test/rig"
)

// troubledFor is how long faults continue beside a procedure of the group.
const troubledFor = 50 * time.Second

// groupDoes runs a procedure of the group, which second faults may strike. Once the faults have ended, each hook must
// be completed within settleLimit of the last.
func (tr *trial) groupDoes(remedy string, procedure func(context.Context) error) {
	g := tr.group
	tr.logf("the group begins the %s", remedy)
	tr.applyTemplate(g.binary)
	ctx, finish := context.WithCancel(tr.T.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer finish()
	var failure error
	running.Go(func() {
		defer finish()
		failure = procedure(ctx)
	})
	for end := tr.now() + troubledFor; ctx.Err() == nil && tr.now() < end; tr.watchOver(time.Second) {
		tr.secondFault(remedy, 20*time.Second)
	}
	for ctx.Err() == nil {
		changes := g.changes.Load()
		tr.await(func() error {
			if ctx.Err() != nil || g.changes.Load() != changes {
				return nil
			}
			tr.judgeReleases()
			return fmt.Errorf("the %s waits for a hook: %s", remedy, g.states())
		})
	}
	running.Wait()
	if failure != nil {
		tr.giveUp(ruleHooks, "the %s has failed: %v", remedy, failure)
	}
	if tr.damaged != nil && tr.damaged.terminated.Load() {
		tr.damaged = nil
	}
}

func (g *trialGroup) states() string {
	var states []string
	for _, i := range g.Instances() {
		states = append(states, fmt.Sprint(i.ID, " is ", i.State()))
	}
	return strings.Join(states, ", ")
}

// judgeReleases reports new nodes that all wait for the disks of instances which have completed their hooks. It follows
// their advice, but announces no loss, so that the reads show which writes are gone.
func (tr *trial) judgeReleases() {
	var reasons string
	proceeds := func(m *member) bool {
		_, reasons = m.Readyz()
		return !strings.Contains(reasons, "Only if all nodes are permanently lost")
	}
	// The nodes may have read the bucket just before a hibernation.
	if rig.Within(30*time.Second, func() bool { return slices.ContainsFunc(tr.present(), proceeds) }) {
		return
	}
	tr.report(ruleReleased, "", "all old instances are terminated, and the new nodes say: "+reasons)
	tr.sealLost()
}

func (tr *trial) scaleGroup(remedy string, desired int) {
	tr.groupDoes(remedy, func(ctx context.Context) error { return tr.group.Scale(ctx, desired) })
}

func (tr *trial) launchGroup() {
	tr.applyTemplate(tr.spare.binary)
	tr.scaleGroup("first launch", tr.group.size)
}

func (tr *trial) upgradeGroup() {
	tr.applyTemplate(os.Getenv("KAI_E2E_BIN"))
	tr.groupDoes("upgrade", tr.group.Refresh)
	tr.settle()
}

// refresh does not wait for a whole cluster first. The hooks alone must make it safe.
func (tr *trial) refresh(*turn) {
	tr.groupDoes("refresh", tr.group.Refresh)
	tr.settle()
}

// cureByRefreshing enlarges full disks as the module does, with new instances.
func (tr *trial) cureByRefreshing(t *turn) {
	tr.fillDisks(t)
	tr.refresh(t)
}

func (tr *trial) replaceInstance(t *turn) {
	old := oneOf(t, tr.group.Instances()...)
	tr.groupDoes("replacement", func(ctx context.Context) error { return tr.group.Replace(ctx, old) })
	tr.settle()
}

// resize adds up to three instances, and then terminates as many at once.
func (tr *trial) resize(t *turn) {
	tr.scaleGroup("scale-out", tr.group.size+1+t.IntN(3))
	tr.scaleGroup("scale-in", tr.group.size)
	tr.settle()
}

// rebalance loses a zone that has one instance. The group replaces that elsewhere, and moves one back afterwards.
func (tr *trial) rebalance(t *turn) {
	tr.settle()
	g, members := tr.group, tr.present()
	alone := slices.DeleteFunc(tr.present(), func(m *member) bool {
		return slices.ContainsFunc(members, func(other *member) bool {
			return other != m && other.hosted.instance.Zone == m.hosted.instance.Zone
		})
	})
	m := cmp.Or(tr.damaged, oneOf(t, alone...))
	status, err := m.Status()
	t.void = err != nil
	if t.void {
		return
	}
	lost := m.hosted.instance
	g.SetZones(slices.DeleteFunc(grouptest.Zones(), func(zone string) bool { return zone == lost.Zone })...)
	g.Crash(lost)
	tr.awaitDeath(status.NodeID)
	tr.scaleGroup("replacement of a zone", g.size)
	tr.vacancy = vacancy{}
	g.SetZones(grouptest.Zones()...)
	tr.groupDoes("rebalancing", g.Rebalance)
	tr.settle()
}

// toZero scales to zero and back. At times the capacity returns while the old instances are still terminating.
func (tr *trial) toZero(t *turn) {
	g := tr.group
	if t.chance(.25) {
		regret := t.between(time.Second, 20*time.Second)
		tr.groupDoes("revoked scale to zero", func(ctx context.Context) error {
			brief, cancel := context.WithTimeout(ctx, regret)
			defer cancel()
			_ = g.Scale(brief, 0) // the next call waits for the same hooks
			return g.Scale(ctx, g.size)
		})
	} else {
		tr.scaleGroup("scale to zero", 0)
		time.Sleep(t.upTo(5 * time.Second))
		tr.scaleGroup("return from zero", g.size)
	}
	tr.settle()
}

// thenRestart restarts the service on some instances or on all, as an operator does after editing a setting.
func (tr *trial) thenRestart(t *turn) {
	members := slices.DeleteFunc(oneOf(t, tr.present(), tr.someMembers(t)), func(m *member) bool {
		return tr.isCrammed(m) || !slices.Contains(tr.undisturbed(), m)
	})
	t.void = len(members) == 0
	var restarts sync.WaitGroup
	for _, m := range members {
		restarts.Go(func() {
			tr.logf("the service of node %s is restarted", m.Name)
			_, _ = m.hosted.instance.Shell(tr.T.Context(), "systemctl restart kai") // it may be terminated meanwhile
		})
	}
	restarts.Wait()
}

// bucketOutage fails all requests for longer than a drain, or until the operator waits for the end of the faults.
func (tr *trial) bucketOutage(t *turn) {
	b := tr.bucket
	if t.void = !b.fault.TryLock(); t.void {
		return
	}
	defer b.fault.Unlock()
	tr.logf("the bucket has an outage")
	b.faulty.Store(new(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "the bucket is down", http.StatusServiceUnavailable)
	})))
	end := tr.now() + t.between(30*time.Second, 80*time.Second)
	for tr.rest(200*time.Millisecond) && tr.now() < end && tr.faults.TryRLock() { // which fails once trial.calm waits
		tr.faults.RUnlock()
	}
	b.faulty.Store(nil)
	tr.logf("the bucket works again")
}

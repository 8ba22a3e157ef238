//go:build linux && (amd64 || arm64)

package trials

import (
	"net/http"
	"os"
	"slices"
	"syscall"
	"time"
)

// secondFaultsPerTurn keeps a procedure of many steps from taking the whole trial.
const secondFaultsPerTurn = 2

func (tr *trial) mayStrike() bool {
	return tr.strikesLeft > 0 && len(tr.plan.ofKind(secondFaultOption)) > 0
}

// secondFault may strike the remedy that has just begun with one of the plan's second faults, at some time up to
// latest. It returns when that fault has ended, and reports whether there was one. Only the operator calls it.
func (tr *trial) secondFault(remedy string, latest time.Duration) (struck bool) {
	options, t := tr.plan.ofKind(secondFaultOption), tr.second
	if !tr.mayStrike() || t.chance(.2) {
		return false
	}
	defer tr.attend()()
	o := oneOf(t, options...)
	time.Sleep(time.Duration(t.Float64() * float64(latest)))
	tr.strikesLeft--
	tr.logf("a second fault strikes the %s", remedy)
	tr.play(o, t)
	return !t.void
}

// kaiUnderFault is trial.kai for a command that a second fault may strike while it runs.
func (tr *trial) kaiUnderFault(command string, args ...string) (r kaiRun, struck bool) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		r = tr.kai(command, args...)
	}()
	defer func() { <-done }()
	struck = tr.secondFault("command kai "+command, time.Second)
	<-done
	return r, struck
}

// victim returns a running member, or nil. It prefers the newest, which a remedy depends on most. It spares one whose
// disk is too full for a start.
func (tr *trial) victim(t *turn) *member {
	members := slices.DeleteFunc(tr.undisturbed(), tr.isCrammed)
	t.void = len(members) == 0
	if t.void {
		return nil
	}
	m := oneOf(t, members[len(members)-1], oneOf(t, members...))
	if slices.Contains(tr.vacancy.survivors, m) {
		tr.vacancy = vacancy{} // the replacement may now take this survivor's replicas with good reason
	}
	return m
}

// hold lets a second fault last for a while, and then until the keys have been served in spite of it.
func (tr *trial) hold(t *turn) {
	time.Sleep(t.upTo(15 * time.Second))
	tr.requireService()
}

func (tr *trial) thenKill(t *turn)      { tr.thenStop(t, syscall.SIGKILL) }
func (tr *trial) thenTerminate(t *turn) { tr.thenStop(t, syscall.SIGTERM) }

func (tr *trial) thenStop(t *turn, s syscall.Signal) {
	m := tr.victim(t)
	if m == nil {
		return
	}
	tr.stop(s, m)
	tr.hold(t)
	if slices.Contains(tr.present(), m) {
		tr.start(m)
	}
}

func (tr *trial) thenPause(t *turn) {
	if m := tr.victim(t); m != nil {
		defer tr.disturb(tr.now())
		tr.logf("node %s is paused", m.Name)
		tr.whilePaused([]*member{m}, func() { tr.hold(t) })
	}
}

func (tr *trial) thenFill(t *turn) {
	m := tr.victim(t)
	t.void = m == nil || tr.isFull(m)
	if t.void {
		return
	}
	tr.leaveFree(m, tr.disks.reserve*95/100)
	defer tr.enlargeDisks(m)
	time.Sleep(2 * time.Second) // until the node notices
	tr.hold(t)
}

// thenCutBucket requires no service, because a node that starts or loads may need the bucket.
func (tr *trial) thenCutBucket(t *turn) {
	tr.breakBucket(t, "is down", os.DevNull, func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "the bucket is down", http.StatusServiceUnavailable)
	})
}

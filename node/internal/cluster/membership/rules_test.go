package membership

import (
	"errors"
	"testing"
	"time"

	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
)

// ruleScenarios lists for each rule a scenario, the mutant that breaks the rule, and what the scenario then reports.
var ruleScenarios = map[string]struct {
	run             func(*world) error
	mutant, symptom string
}{
	"hold back": {copyBesideTheOriginal, "membership.HoldBack", "the copy votes beside the original"},
	"withdraw":  {copyBesideTheOriginal, "membership.Withdraw", "the copy did not give way"},
	"supersede": {copyAdmittedByOnePeer, "membership.Supersede", "did not replace the original"},
	"confirm":   {admittedCopyRestarts, "membership.Confirm", "admitted without the votes of its copy"},

	"bootstrap with another key": {replacementsWithKey(wrongKey), "membership.OtherKey", "an empty cluster"},
	"bootstrap without a key":    {replacementsWithKey(""), "membership.OtherKey", "an empty cluster"},
	"takeover with another key":  {hibernationWithAnotherKey, "membership.OtherKey", "it took the cluster over"},

	"wait for expected nodes": {
		staggered(3, 1, awaitExpected-5*time.Second), "membership.Gather", "resumed on 1 nodes",
	},
	"wait for discovered nodes": {
		staggered(1, 3, awaitDiscovered-5*time.Second), "membership.Gather", "resumed on 1 nodes",
	},
}

func runScenario(t *testing.T, run func(*world) error) (err error) {
	simtest.Run(t, 1, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		err = run(w)
	})
	return err
}

func TestRules(t *testing.T) {
	for name, s := range ruleScenarios {
		t.Run(name, func(t *testing.T) {
			if err := runScenario(t, s.run); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestMutantsOfRules(t *testing.T) {
	for name, s := range ruleScenarios {
		t.Run(name, func(t *testing.T) {
			mutant.Catch(t, s.symptom, func() error { return runScenario(t, s.run) }, s.mutant)
		})
	}
}

var copyAddr = nodeAddr(9)

// separate cuts both directions between the addresses for which cut is true in either order.
func (w *world) separate(cut func(a, b string) bool) {
	w.net.set(func() { w.net.cut = func(a, b string) bool { return cut(a, b) || cut(b, a) } })
}

func copyBesideTheOriginal(w *world) error {
	peers, original := withOriginal(w)
	copied := w.start(4, copyAddr, original.disk.copyWithBoot(original.Boot()), process(2))
	if link(copied, peers[0]) == nil {
		return errors.New("the copy votes beside the original")
	}
	if time.Sleep(20 * time.Second); original.stopped() || !copied.stopped() {
		return errors.New("the copy did not give way to the original")
	}
	return nil
}

// One peer admits a copy during a network partition. Afterwards neither of them can reach the original, so the
// other peers must stop it.
func copyAdmittedByOnePeer(w *world) error {
	peers, original := withOriginal(w)
	withCopy := func(addr string) bool { return addr == copyAddr || addr == peers[1].addr }
	w.separate(func(a, b string) bool { return withCopy(a) && !withCopy(b) })
	time.Sleep(newcomer)
	copied := w.start(4, copyAddr, original.disk.copyWithBoot(original.Boot()), process(2))
	copied.mustLink(peers[1])
	w.separate(func(a, b string) bool { return withCopy(a) && b == original.addr })
	if time.Sleep(2 * time.Minute); !original.stopped() || copied.stopped() {
		return errors.New("the copy has voted but did not replace the original")
	}
	return nil
}

// A copy votes while the original is cut off. Its next process meets the original before any peer, and withdraws.
func admittedCopyRestarts(w *world) error {
	peers, original := withOriginal(w)
	w.separate(func(a, _ string) bool { return a == original.addr })
	time.Sleep(newcomer)
	copied := w.start(4, copyAddr, original.disk.copyWithBoot(original.Boot()), process(2))
	copied.mustLink(peers[0])
	copied.stop()
	<-copied.ended
	w.separate(func(a, b string) bool { return a == original.addr && b != copyAddr })
	w.start(4, copyAddr, copied.disk, process(3))
	select {
	case seen := <-original.Copies():
		original.SetBoot(seen + 1)
	case <-time.After(time.Minute):
	}
	time.Sleep(20 * time.Second) // peers declare the copy dead
	if link(original, peers[0]) == nil {
		return errors.New("the original was admitted without the votes of its copy")
	}
	return nil
}

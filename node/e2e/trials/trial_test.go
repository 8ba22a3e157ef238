//go:build linux && (amd64 || arm64)

package trials

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
	"kai/node/internal/test/wan"
)

// trial plays one plan against real processes. See "Trials" in .ci/DESIGN.md.
//
// Workloads and the faults of links, system calls and the bucket each have a goroutine. The other faults and all
// operations take turns on one more, the operator's, which alone changes the members and the settings.
type trial struct {
	*rig.Cluster
	plan   plan
	host   string // the address at which nodes reach the test
	links  *rig.Network
	delays *wan.Switch
	bucket *trialBucket
	disks  trialDisks
	group  *trialGroup
	traces traceCollector
	// balancer and proxy are the addresses of those that the plan has.
	balancer, proxy string

	contended *judge.History // of the workload contention; it also has the trial's clock
	ledger    judge.Ledger
	watch     machineWatch

	serving context.Context // ends when the workloads must stop
	// faults is held for reading by each fault that runs beside the operator.
	faults    sync.RWMutex
	calmDepth int
	attended  atomic.Int32 // while positive, a node that would sleep is kept awake
	upgraded  atomic.Bool  // no node runs the previous release
	serial    atomic.Int64
	streamed  atomic.Int64 // bytes that the workload expiring has stored

	// These belong to the operator.
	damaged  *member  // its files were damaged, so no other disk may be lost
	retained []string // snapshots that the bucket must keep
	paused   []*member
	vacancy  vacancy
	// second is the randomness of second faults, and strikesLeft how many of them the current turn may still have.
	second      *turn
	strikesLeft int
	moreSpares  []*member // for the relief of several full disks

	mu       sync.Mutex
	settings []string
	members  []*member
	spare    *member
	erasures []judge.Period // when a flush or a loss may have changed any key
	result   trialResult
}

// trialResult is what the process of a trial reports.
type trialResult struct {
	Plan     string    `json:"plan"`
	Build    string    `json:"build"`
	Findings []finding `json:"findings,omitempty"`
	// Doubt says what could not be judged, and Slow how slow the machine was. Either keeps a trial from passing.
	Doubt string `json:"doubt,omitempty"`
	Slow  string `json:"slow,omitempty"`
	// Excused are the findings that the slow machine may explain.
	Excused []finding `json:"excused,omitempty"`
	// Played has the faults and operations that have really happened.
	Played  []string `json:"played"`
	Reads   int      `json:"reads"`
	Seconds float64  `json:"seconds"`
}

// turn is the randomness of one option.
type turn struct {
	*rand.Rand
	// void is set by a fault or an operation that could not take place this time.
	void bool
}

func (tr *trial) turnOf(purpose string) *turn { return &turn{Rand: tr.plan.random(purpose)} }

func (t *turn) chance(p float64) bool { return t.Float64() < p }

// upTo returns a duration below most, and prefers short ones.
func (t *turn) upTo(most time.Duration) time.Duration {
	return time.Duration(t.Float64() * t.Float64() * float64(most))
}

func (t *turn) between(least, most time.Duration) time.Duration {
	return least + time.Duration(t.Int64N(int64(most-least)))
}

func oneOf[T any](t *turn, choices ...T) T { return choices[t.IntN(len(choices))] }

// playTrial plays a plan in this process, which must have a network namespace of its own, and writes the result and
// the histories into dir.
func playTrial(t *testing.T, p plan, dir string) {
	tr := &trial{plan: p, contended: judge.NewHistory(), result: trialResult{Plan: p.String()}}
	tr.second = tr.turnOf("second faults")
	tr.deploy(t)
	ctx, end := context.WithCancel(t.Context())
	var background sync.WaitGroup
	background.Go(func() { tr.watch.run(ctx) })
	background.Go(func() { tr.keepAwake(ctx) })
	for _, m := range tr.withSpares() {
		background.Go(func() { tr.supervise(ctx, m) })
	}
	var operator sync.WaitGroup
	operator.Go(tr.operate)
	operator.Wait()
	end()
	background.Wait()
	if tr.group != nil {
		tr.closeGroup()
	}
	for _, n := range tr.Nodes {
		n.Kill()
	}
	if t.Failed() {
		t.FailNow() // the harness has failed, so there is no result
	}
	tr.judge(dir)
	tr.result.Seconds = tr.now().Seconds()
	text, err := json.Marshal(tr.result)
	tr.Check(err)
	tr.Check(os.WriteFile(filepath.Join(dir, resultFile), text, 0o644))
}

// withSpares returns the members, and the nodes that may become members.
func (tr *trial) withSpares() []*member {
	return append(append(tr.present(), tr.spare), tr.moreSpares...)
}

// operate is the operator's goroutine, from the bootstrap to the last reads.
func (tr *trial) operate() {
	if tr.group != nil {
		tr.launchGroup()
	}
	tr.start(tr.present()...)
	tr.settle()
	if tr.plan.has("small-disks") {
		tr.measureReserve()
	}
	if tr.plan.has("require-data") {
		tr.set("KAI_REQUIRE_DATA=true")
	}
	tr.underLoad(func(beside func(func())) {
		if tr.plan.meets("upgrade group") {
			tr.upgradeGroup()
		} else if tr.plan.has("upgrade") {
			tr.upgrade()
		}
		tr.upgraded.Store(true)
		var turns []option
		for _, o := range tr.plan.ofKind(faultOption, operationOption) {
			if !o.beside {
				turns = append(turns, o)
				continue
			}
			beside(func() {
				for t := tr.turnOf(o.name); tr.rest(t.between(time.Second, 8*time.Second)); {
					tr.faults.RLock()
					tr.play(o, t)
					tr.faults.RUnlock()
				}
			})
		}
		tr.takeTurns(turns, tr.now()+rig.Seconds(tr.T, 2))
	})
	tr.finalAudit()
}

// underLoad runs the workloads during do, which may start more goroutines of the same life.
func (tr *trial) underLoad(do func(beside func(func()))) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(tr.T.Context())
	defer stop()
	tr.serving = ctx
	running.Go(func() { tr.singleCommands(tr.turnOf("ledger")) })
	for _, o := range tr.plan.ofKind(workloadOption) {
		running.Go(func() { o.run(tr, tr.turnOf(o.name)) })
	}
	tr.rest(3 * time.Second)
	do(running.Go)
}

// takeTurns plays each option once, in a random order, and then repeats them until the end.
func (tr *trial) takeTurns(options []option, end time.Duration) {
	order, turns := tr.turnOf("order"), map[string]*turn{}
	for _, o := range options {
		turns[o.name] = tr.turnOf(o.name)
	}
	for round := 0; len(options) > 0 && tr.now() < end; round++ {
		for _, i := range order.Perm(len(options)) {
			if round == 0 || tr.now() < end {
				tr.watchOver(order.upTo(8 * time.Second))
				tr.strikesLeft = secondFaultsPerTurn
				tr.play(options[i], turns[options[i].name])
				tr.strikesLeft = 0
			}
		}
	}
	tr.watchOver(max(end-tr.now(), 2*time.Second))
}

// watchOver waits, and restarts or replaces nodes whose disks have failed.
func (tr *trial) watchOver(d time.Duration) {
	for end := tr.now() + d; tr.now() < end; tr.followAdvice() {
		time.Sleep(min(end-tr.now(), 2*time.Second))
	}
}

func (tr *trial) play(o option, t *turn) {
	if o.kind == operationOption {
		defer tr.attend()()
	}
	tr.logf("== %s", o.name)
	t.void = false
	defer func() { // also if it ends the trial
		if !t.void {
			tr.notePlayed(o.name)
		}
	}()
	o.run(tr, t)
}

func (tr *trial) notePlayed(name string) {
	tr.change(func() {
		if !slices.Contains(tr.result.Played, name) {
			tr.result.Played = append(tr.result.Played, name)
		}
	})
}

func (tr *trial) change(edit func()) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	edit()
}

func (tr *trial) now() time.Duration { return time.Duration(tr.contended.Now()) }

// at converts a time that Kai has reported.
func (tr *trial) at(t time.Time) time.Duration { return t.Sub(tr.contended.Base.Round(0)) }

func (tr *trial) logf(format string, args ...any) {
	fmt.Printf("%s %8.3f  %s\n", time.Now().Format("15:04:05.000"), tr.now().Seconds(), fmt.Sprintf(format, args...))
}

// rest waits, and reports whether the workloads are still running.
func (tr *trial) rest(d time.Duration) bool {
	select {
	case <-tr.serving.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// calm waits for the end of the faults that run beside the operator, and admits none until resume is called.
func (tr *trial) calm() (resume func()) {
	if tr.calmDepth++; tr.calmDepth == 1 {
		tr.faults.Lock()
		for _, m := range tr.withSpares() {
			m.failing.change(func([]armedFault) []armedFault { return nil })
		}
	}
	return func() {
		if tr.calmDepth--; tr.calmDepth == 0 {
			tr.faults.Unlock()
		}
	}
}

// attend keeps a node that would sleep awake until leave is called.
func (tr *trial) attend() (leave func()) {
	tr.attended.Add(1)
	return func() { tr.attended.Add(-1) }
}

func (tr *trial) keepAwake(ctx context.Context) {
	for tr.plan.has("sleep") && ctx.Err() == nil {
		if time.Sleep(200 * time.Millisecond); tr.attended.Load() == 0 {
			continue
		}
		if cl, err := rig.Dial(tr.present()[0].Client()); err == nil {
			cl.Do(rig.Command{Verb: "get", Key: "awake"})
			cl.Close()
		}
	}
}

// giveUp reports a broken promise after which the operator cannot go on.
func (tr *trial) giveUp(broken rule, format string, args ...any) {
	tr.report(broken, "", fmt.Sprintf(format, args...))
	runtime.Goexit()
}

// must ends the trial after an error of the harness. Any goroutine may call it.
func (tr *trial) must(err error) {
	if err != nil {
		tr.T.Helper()
		tr.T.Error(err)
		runtime.Goexit()
	}
}

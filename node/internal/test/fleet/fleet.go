// Package fleet simulates an autoscaling group of whole nodes in virtual time, under testing/synctest. See DESIGN.md.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/test/fleet/history"
	"kai/node/internal/test/fleet/simbucket"
	"kai/node/internal/test/fleet/simnet"
)

// Result is the outcome of one run.
type Result struct {
	// Err describes the first violation, or is nil.
	Err error
	// Log has the newest lines of the nodes' logs, between the actions of the group and the faults.
	Log string
	// Events counts what happened, to show what a set of seeds has covered.
	Events  map[string]int
	Elapsed time.Duration
	// Trace identifies the traffic of the run.
	Trace uint32

	tallies map[excuse]tally
}

// fleet is the state of one run. Goroutines of a run never wait while they hold a lock: that would stop virtual time.
type fleet struct {
	Plan
	ctx         context.Context // ends with the run, or at its first violation
	fail        context.CancelCauseFunc
	began       time.Time
	random      dice
	network     *simnet.Network
	bucket      simbucket.Bucket
	history     history.History
	journal     journal
	generations generations
	log         *slog.Logger

	clientHost    *simnet.Host
	refereeBucket openBucket // without latency or faults
	tasks         sync.WaitGroup

	outages     bucketFaults  // those of the bucket itself
	paused      atomic.Bool   // clients wait for a recovery
	flushing    atomic.Bool   // a flush may be pending
	sessionKeys atomic.Uint64 // how many have been stored
	serial      atomic.Uint64 // makes values unique
	size        int           // the group's desired size
	storms      sync.WaitGroup
	calmFrom    atomic.Int64 // when the last fault ends, since began
	emptyUntil  atomic.Int64 // until when the group has no machines, since began

	mu        sync.Mutex
	machines  []*machine // those that exist
	launched  int
	processes []*process // all that have run
	events    map[string]int
	tallies   map[excuse]tally
}

// Run plays a plan. Call it inside a synctest bubble.
func Run(plan Plan) Result { return play(plan, (*fleet).playEpisodes) }

func (f *fleet) playEpisodes() error {
	for _, e := range f.Episodes {
		if err := f.playEpisode(e); err != nil {
			return fmt.Errorf("%s: %w", e, err)
		}
	}
	return nil
}

// play starts the group and its clients, runs a story, and checks the end state and the history.
func play(plan Plan, story func(*fleet) error) Result {
	time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) // synctest starts before the records' epoch
	f := &fleet{
		Plan: plan, began: time.Now(), random: newDice(plan.Seed, 1), network: simnet.New(plan.Seed),
		size: plan.Size, events: map[string]int{}, tallies: map[excuse]tally{},
	}
	f.ctx, f.fail = context.WithCancelCause(context.Background())
	f.history.Skew, f.log = plan.Skew, f.journal.logger(f.ctx, f.began, "fleet")
	f.clientHost = f.outside(2)
	f.refereeBucket.bucket = &backup.Bucket{Bucket: f.bucket.Open(func(context.Context, string) error { return nil })}
	f.tasks.Go(f.checkHealth)
	if f.AutoRecover > 0 {
		f.tasks.Go(f.followRecoveries)
	}
	f.startClients()
	err := f.bootstrap()
	if err == nil {
		err = story(f)
	}
	if err == nil {
		err = f.awaitHealthy()
	}
	if cause := context.Cause(f.ctx); cause != nil {
		err = cause
	}
	result := Result{Log: f.journal.String(), Elapsed: f.now()}
	f.fail(nil)
	f.storms.Wait()
	for _, m := range f.all() {
		m.destroy()
	}
	f.tasks.Wait()
	time.Sleep(time.Hour) // lets the timeouts of the dead expire
	f.tallyHistory()
	result.Trace, result.tallies = f.network.Trace(), f.tallies
	result.Err, result.Events = errors.Join(f.history.Check(), err), f.events
	return result
}

func (f *fleet) bootstrap() error {
	if err := f.awaitReady(f.launch(f.size, 40*time.Second)...); err != nil {
		return err
	}
	// Nothing is promised for the loss of a cluster that has no snapshot yet.
	return f.await("the first snapshot is complete", func() string {
		if f.recoveryPoint() < 0 {
			return "there is none"
		}
		return ""
	})
}

func (f *fleet) now() time.Duration { return time.Since(f.began) }

// sleep returns false if the run ends first.
func (f *fleet) sleep(d time.Duration) bool { return beat.Sleep(f.ctx, d) }

// poll is sleep for loops that watch the machines. It skips the days in which a story has none.
func (f *fleet) poll(d time.Duration) bool {
	return f.sleep(max(d, time.Duration(f.emptyUntil.Load())-f.now()))
}

// note logs and counts an event.
func (f *fleet) note(event string, details ...any) {
	f.log.Info(event, details...)
	f.count(event)
}

func (f *fleet) count(event string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events[event]++
}

// all returns the machines of the group, oldest first.
func (f *fleet) all() []*machine {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.machines)
}

// dice is a stream of random choices that belongs to one goroutine.
type dice struct{ *rand.Rand }

func newDice(seed, stream uint64) dice { return dice{rand.New(rand.NewPCG(seed, stream))} }

func (d dice) fork() dice              { return newDice(d.Uint64(), d.Uint64()) }
func (d dice) chance(percent int) bool { return d.IntN(100) < percent }

func (d dice) between(low, high time.Duration) time.Duration {
	return low + time.Duration(d.Int64N(int64(high-low)+1))
}

func pick[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

// some returns n of the machines in a random order.
func (d dice) some(machines []*machine, n int) []*machine {
	d.Shuffle(len(machines), func(i, j int) { machines[i], machines[j] = machines[j], machines[i] })
	return machines[:min(n, len(machines))]
}

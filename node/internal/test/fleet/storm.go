package fleet

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/test/fleet/simbucket"
)

// A fault begins on a machine, and lasts until heal is called.
type fault func(f *fleet, d dice, m *machine) (heal func())

var faults = []struct {
	name  string
	begin fault
}{
	{"machine is cut off", func(f *fleet, _ dice, m *machine) func() { return f.split([]*machine{m}) }},
	{"network is split", func(f *fleet, d dice, _ *machine) func() { return f.split(d.some(f.all(), 2)) }},
	{"one direction is cut", func(f *fleet, d dice, m *machine) func() {
		return f.network.Cut(m.ip, pick(d, append(f.all(), m)...).ip)
	}},
	{"packets are lost", func(f *fleet, _ dice, m *machine) func() { return f.network.Degrade(m.ip) }},
	{"power fails", func(_ *fleet, _ dice, m *machine) func() { return m.losePower() }},
	{"process is killed", func(_ *fleet, _ dice, m *machine) func() {
		if p := m.running(); p != nil {
			p.end(false)
		}
		return func() {}
	}},
	{"disk hangs", func(_ *fleet, _ dice, m *machine) func() { return m.disk.hang() }},
	{"bucket is down", func(f *fleet, _ dice, _ *machine) func() { return during(&f.outages.down) }},
	{"bucket is flaky", func(f *fleet, _ dice, _ *machine) func() { return during(&f.outages.flaky) }},
	{"bucket is down for one", func(_ *fleet, _ dice, m *machine) func() { return during(&m.outages.down) }},
	{"bucket is silent for one", func(_ *fleet, _ dice, m *machine) func() { return during(&m.outages.silent) }},
}

// storm starts a few faults, which may overlap, within the next minute. Each ends by itself.
func (f *fleet) storm() {
	for range 1 + f.random.IntN(4) {
		d := f.random.fork()
		kind, after := pick(d, faults...), d.between(0, pick(d, 10*time.Second, time.Minute))
		lasts := d.between(time.Second, pick(d, 10*time.Second, 45*time.Second, 150*time.Second))
		f.calmFrom.Store(max(f.calmFrom.Load(), int64(f.now()+after+lasts)))
		f.storms.Go(func() {
			f.sleep(after)
			for _, m := range d.some(f.all(), 1) {
				f.note(kind.name, "machine", m, "for", lasts.Round(time.Millisecond))
				heal := kind.begin(f, d, m)
				f.sleep(lasts)
				f.log.Info("over: "+kind.name, "machine", m)
				heal()
			}
		})
	}
}

// split cuts the links between some machines and the others that exist now.
func (f *fleet) split(side []*machine) (heal func()) {
	var cuts []func()
	inside := map[*machine]bool{}
	for _, m := range side {
		inside[m] = true
	}
	for _, other := range f.all() {
		for _, m := range side {
			if !inside[other] {
				cuts = append(cuts, f.network.Cut(m.ip, other.ip), f.network.Cut(other.ip, m.ip))
			}
		}
	}
	return func() {
		for _, heal := range cuts {
			heal()
		}
	}
}

// losePower stops a machine until heal is called. It stays off if the group has stopped it meanwhile.
func (m *machine) losePower() (heal func()) {
	b := m.boot.Load()
	m.powerOff()
	return func() {
		if m.boot.Load() == b && !m.stopping.Load() {
			m.start(0)
		}
	}
}

// bucketFaults count the faults that are under way.
type bucketFaults struct {
	down, flaky, silent, slowPacks, noParts, slowLoad atomic.Int32
	felt                                              atomic.Int64 // when a request last stalled or failed
	// chosen, if it is set, decides the fault of every request.
	chosen atomic.Pointer[func(simbucket.Request) simbucket.Fault]
}

func during(fault *atomic.Int32) (heal func()) {
	fault.Add(1)
	return func() { fault.Add(-1) }
}

var errBucket = simbucket.Throttled.Err()

// openBucket returns a handle that works until life ends, and suffers the bucket's faults as well as its own.
func (f *fleet) openBucket(life context.Context, own *bucketFaults) *backup.Bucket {
	carry := func(ctx context.Context, key string) error {
		beat.Sleep(ctx, cmp.Or(f.BucketLatency/2, 10*time.Millisecond+rand.N(20*time.Millisecond))) // each way
		stalls := func() bool {
			return own.silent.Load() > 0 || f.outages.slowPacks.Load() > 0 && strings.HasPrefix(key, "packs/") ||
				f.outages.noParts.Load() > 0 && strings.Contains(key, "/parts/")
		}
		for stalls() && life.Err() == nil && beat.Sleep(ctx, time.Second) {
			own.felt.Store(int64(f.now()))
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case life.Err() != nil, f.outages.down.Load()+own.down.Load() > 0:
			own.felt.Store(int64(f.now()))
			return anyOf(simbucket.Dropped, simbucket.Reset, simbucket.Throttled).Err()
		}
		return nil
	}
	inject := func(r simbucket.Request) simbucket.Fault {
		if choose := cmp.Or(own.chosen.Load(), f.outages.chosen.Load()); choose != nil {
			return (*choose)(r)
		}
		if f.outages.flaky.Load() == 0 || rand.N(3) > 0 {
			return simbucket.None
		}
		own.felt.Store(int64(f.now()))
		return anyOf(simbucket.FaultsOf(r)...)
	}
	return &backup.Bucket{Bucket: f.bucket.OpenFaulty(carry, inject)}
}

func anyOf(faults ...simbucket.Fault) simbucket.Fault { return faults[rand.N(len(faults))] }

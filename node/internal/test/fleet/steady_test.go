package fleet

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"kai/node/internal/cluster/membership"
	"kai/node/internal/cluster/timekeeper"
	"kai/node/internal/cluster/topology"
	"kai/node/internal/cluster/upgrade"
	"kai/node/internal/frontend/keyspace"
	"kai/node/internal/lifecycle/drain"
	"kai/node/internal/member"
	"kai/node/internal/replication/repair"
	"kai/node/internal/test/mutant"
	"kai/node/internal/wire/peer"
)

const day = 24 * time.Hour

// unhurried lengthens the intervals at which an idle node polls and sends heartbeats, which would otherwise take an
// hour to simulate. The intervals of snapshots, pruning and purging stay at their defaults.
func unhurried(options any) {
	switch o := options.(type) {
	case *membership.Options:
		o.Timing.Founding = 5 * time.Second
	case *peer.ClientOptions:
		o.Heartbeat, o.Suspect, o.Dead, o.Tick = 5*time.Second, 15*time.Second, 30*time.Second, 200*time.Millisecond
	case *topology.Options:
		o.Tick = 4 * time.Second
	case *timekeeper.Options:
		o.Tick, o.Poll = 10*time.Second, 100*time.Second
	case *upgrade.Options:
		o.Poll = 5 * time.Second
	case *keyspace.Options:
		o.Tick = 5 * time.Second
	case *drain.Options:
		o.Timing.Survey = 2 * time.Second
	case *repair.Options:
		o.Pause = 2 * time.Minute
	case *member.Task:
		if slices.Contains([]string{"transfer pacer", "archive pacer", "sampler"}, o.Name) {
			o.Run = nil
		}
	}
}

var gauges = [...]string{"stored records", "bucket objects", "bucket bytes", "bytes read a day", "goroutines"}

// TestSteadyLoad runs a session store for DAYS days. The group hibernates on the second day, and replaces every machine
// on each later one. Nothing may keep growing, except by the one record that reserves each new machine's slot.
func TestSteadyLoad(t *testing.T) {
	if os.Getenv("LARGE") == "" {
		t.Skip("set LARGE=1 to simulate a month")
	}
	mutant.Enable(t, "membership.SlowGossip")
	days := int(setting(t, "DAYS", 30))
	plan := Plan{
		Seed: setting(t, "SEED", 1), Size: 3, Replicas: 3, Partitions: 8, Hibernate: true, Skew: time.Second,
		ReplaceAfter: 2 * time.Minute, DrainTimeout: 5 * time.Minute, PurgeAfter: 10 * time.Minute,
		BackupInterval: time.Hour, BackupContinuous: time.Minute, Pace: time.Minute, Tune: unhurried,
	}
	var samples [len(gauges)][]float64
	story := func(f *fleet) error {
		defer f.startClient(30*time.Second, (*client).openSession)()
		var readBefore int64
		for today := 1; today <= days; today++ {
			if err := (&episode{fleet: f}).routine(today); err != nil {
				return fmt.Errorf("day %d: %w", today, err)
			}
			if !f.sleep(time.Duration(today)*day + 30*time.Minute - f.now()) {
				return f.ctx.Err()
			}
			objects, stored, read := f.bucket.Usage()
			slots := float64(max(0, today-2) * plan.Size)
			sample := [...]float64{
				f.records() - slots, float64(objects), float64(stored), float64(read - readBefore),
				float64(runtime.NumGoroutine()),
			}
			for i, value := range sample {
				samples[i] = append(samples[i], value)
			}
			readBefore = read
			t.Logf("day %2d: %9.0f", today, sample)
		}
		return nil
	}
	t.Logf("%q", gauges)
	if r := simulate(t, plan, story); r.Err != nil {
		report(t, plan, r)
		return
	}
	for i, values := range samples {
		// The bucket keeps a day of snapshots, so the first days are still filling it.
		early, late := mean(values[days/6:days/2]), mean(values[days*2/3:])
		if late > 1.15*early {
			t.Errorf("%s grew from %.0f to %.0f", gauges[i], early, late)
		}
	}
}

func (e *episode) routine(today int) error {
	switch {
	case today == 2:
		e.together(e.all(), time.Second, func(m *machine) { m.terminate(e.ample()) })()
		return e.awaitReady(e.launch(e.size, 10*time.Second)...)
	case today > 2:
		for _, m := range e.all() {
			if err := e.awaitReady(e.launch(1, time.Second)...); err != nil {
				return err
			}
			m.terminate(e.ample())
		}
	}
	return nil
}

func mean(values []float64) (m float64) {
	for _, v := range values {
		m += v / float64(len(values))
	}
	return m
}

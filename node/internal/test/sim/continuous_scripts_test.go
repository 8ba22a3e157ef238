package sim

import (
	"fmt"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/test/simtest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// logScripts are histories that random faults seldom produce. Most run on one partition, which node 0 uploads.
var logScripts = map[string]struct {
	adjust func(*logScenario)
	play   func(*logRun)
	seed   uint64 // 0 for 1
}{
	"late accept": {play: (*logRun).lateAccept},
	"unnoticed move": {
		adjust: func(s *logScenario) { s.config.Nodes = 6 },
		play:   (*logRun).unnoticedMove,
	},
	"purge in an outage": {
		adjust: func(s *logScenario) {
			s.config.Repairing, s.config.PurgeAge, s.config.RepairPause = true, time.Millisecond, logInterval
			s.journalBytes = 200
		},
		play: (*logRun).purgeInOutage,
	},
	"long catch-up": {
		adjust: func(s *logScenario) { s.config.Partitions, s.journalBytes, s.scanTime = 16, 200, logInterval },
		play:   (*logRun).longCatchUp,
		seed:   4, // with most seeds, some partitions are scanned again
	},
	"lost object": {play: (*logRun).lostObject},
	"idle":        {adjust: func(s *logScenario) { s.objectBytes = 0 }, play: (*logRun).idle},
	"takeover":    {play: (*logRun).takeover},
}

// playLogScript returns what went wrong.
func playLogScript(t *testing.T, name string) (fault error) {
	s, script := logScenarios()["crashes"], logScripts[name]
	s.config.Faults, s.config.Partitions = Faults{}, 1
	if script.adjust != nil {
		script.adjust(&s)
	}
	seed := max(script.seed, 1)
	simtest.Run(t, seed, func(*testing.T) {
		r := s.start(seed)
		defer r.stop()
		time.Sleep(2 * r.margin()) // no journal has a gap after this
		script.play(r)
		fault = r.fault
	})
	return fault
}

func TestContinuousBackupScripts(t *testing.T) {
	for name := range logScripts {
		t.Run(name, func(t *testing.T) {
			if err := playLogScript(t, name); err != nil {
				t.Error(err)
			}
		})
	}
}

func (r *logRun) node(i int) *incarnation { return r.c.nodes[i].current() }

func (r *logRun) writeKeys(through int, value string) {
	for k := range 20 {
		r.write(r.node(through), fmt.Sprint("key", k), value)
	}
}

func (r *logRun) objects() []backup.LogObject {
	objects, err := backup.ListLog(r.node(0).ctx, r.bucket, logCluster, time.Time{})
	must(err)
	return objects
}

// lateAccept has proposals reach node 2 first, and complete their quorum at node 1 when the uploader cannot see it.
func (r *logRun) lateAccept() {
	stamp, proposed := record.NewStamp(record.Ticks(time.Now()), 9), time.Now()
	accept := func(node int, key []byte) bool {
		enc := record.Append(nil, key, &record.Record{
			Kind: record.Value, Value: []byte("late"), Version: stamp, CAS: stamp,
			Ballot: record.Ballot{Epoch: 1, Stamp: stamp},
		})
		done := make(chan message.Status, 1)
		r.node(node).Replica.Send(&message.Call{
			Request:    message.Request{Kind: message.Accept, Epoch: 1, Hash: ring.Hash(key), Key: key, Record: enc},
			Completion: cluster.Completion(func(call *message.Call) { done <- call.Reply.Status }),
		})
		return <-done == message.OK
	}
	var writes []*logWrite
	onMinority := map[int]bool{}
	for k := range 48 {
		key, w := fmt.Sprint("key", k), &logWrite{value: "late", call: proposed, ret: farFuture}
		r.writes[key], writes = []*logWrite{w}, append(writes, w)
		if accept(2, []byte(key)) { // a round of the uploader may have promised a higher ballot meanwhile
			onMinority[k] = true
		}
	}
	if len(onMinority) == 0 {
		r.fail("every proposal was refused")
	}
	r.catchUp(new(time.Time))
	for _, other := range []int{0, 2} {
		r.c.net.setCut(other, 1, true)
		r.c.net.setCut(1, other, true)
	}
	for k, w := range writes {
		if onMinority[k] && accept(1, fmt.Append(nil, "key", k)) {
			w.ret, w.acknowledged = time.Now(), true
		}
	}
	time.Sleep(40 * logInterval)
	r.checkReported(new(time.Time))
}

// unnoticedMove completes a move without the old members, and writes on the new ones, which cannot upload.
func (r *logRun) unnoticedMove() {
	old, next := []ring.NodeID{nodeID(0), nodeID(1), nodeID(2)}, []ring.NodeID{nodeID(3), nodeID(4), nodeID(5)}
	for i := range r.c.nodes {
		r.node(i).adopt(0, ring.Configuration{Epoch: 2, Members: old, Next: next})
	}
	time.Sleep(200 * time.Millisecond)
	r.catchUp(new(time.Time)) // a move does not stop the log
	r.down.Store(0b111000)
	cut := func(on bool) {
		for i := range 9 {
			r.c.net.setCut(i/3, 3+i%3, on)
		}
	}
	cut(true)
	for i := 3; i < 6; i++ {
		r.node(i).adopt(0, ring.Configuration{Epoch: 3, Members: next})
	}
	time.Sleep(200 * time.Millisecond)
	r.writeKeys(3, "moved")
	time.Sleep(20 * logInterval)
	r.checkReported(new(time.Time))
	cut(false)
	r.down.Store(0)
	r.catchUp(new(time.Time))
}

// purgeInOutage deletes keys while the log is stalled and the journals overflow, but snapshots succeed.
func (r *logRun) purgeInOutage() {
	r.writeKeys(0, "doomed")
	r.catchUp(new(time.Time))
	r.down.Store(^uint32(0))
	r.write(r.node(0), "other", "stalls the round")
	time.Sleep(20 * logInterval) // the other members take over and stall too
	r.writeKeys(0, "")
	random := rng{seed: 1}
	purge := func() (purged uint64) {
		for range 10 {
			time.Sleep(100 * time.Millisecond)
			r.snapshot(&random)
		}
		for i := range r.c.nodes { // any member may be the one that purges
			purged += r.node(i).Repairer.Counters().Purged.Load()
		}
		return purged
	}
	purge()
	r.down.Store(0)
	r.catchUp(new(time.Time))
	time.Sleep(2 * logHeartbeat)
	point, values := r.restore(r.c.bucket.complete[0], time.Time{})
	r.check("after the outage", values, point.Complete, time.Now())
	if purge() == 0 {
		r.fail("the tombstones are not purged after the outage")
	}
}

// longCatchUp overflows every journal. The scans take many times as long as other members wait before they take over.
func (r *logRun) longCatchUp() {
	r.down.Store(^uint32(0))
	r.write(r.node(0), "other", "stalls the round")
	time.Sleep(20 * logInterval)
	for k := range 400 {
		r.write(r.node(0), fmt.Sprint("key", k), "value")
	}
	scans := func() (sum uint64) {
		for i := range r.c.nodes {
			r.node(i).Continuous.Measure(func(name string, v uint64) {
				if name == "backup_log_scans" {
					sum += v
				}
			})
		}
		return sum
	}
	before := scans()
	r.down.Store(0)
	r.catchUp(new(time.Time))
	if got, most := scans()-before, uint64(2*r.c.Partitions); got == 0 || got > most {
		r.fail("%d scans, want one of two members of each of %d partitions", got, r.c.Partitions)
	}
}

// lostObject deletes the objects with some records. A reader must notice, and the writer must close the gap.
func (r *logRun) lostObject() {
	before := len(r.objects())
	r.writeKeys(0, "first")
	r.catchUp(new(time.Time))
	lost := r.objects()[before:]
	r.write(r.node(0), "other", "second")
	r.catchUp(new(time.Time))
	for _, o := range lost {
		must(r.bucket.Delete(r.node(0).ctx, o.Name))
	}
	base, deleted := r.c.bucket.newest(), time.Now()
	if point, _ := r.restore(base, time.Time{}); point.Gap == nil {
		r.fail("the gap is not detected")
	}
	time.Sleep(2 * logHeartbeat)
	point, values := r.restore(base, time.Time{})
	if point.Gap != nil || point.Complete.Before(deleted) {
		r.fail("the gap is not closed: %v", point.Gap)
	}
	r.check("after the audit", values, point.Complete, time.Now())
}

// idle counts the objects of an idle cluster and of one with a small write in every interval.
func (r *logRun) idle() {
	const heartbeats, intervals = 5, 20
	before := len(r.objects())
	time.Sleep(heartbeats * logHeartbeat)
	if n := len(r.objects()) - before; n > heartbeats {
		r.fail("%d objects in %d heartbeats", n, heartbeats)
	}
	if age := time.Since(r.node(1).Continuous.RecoveryPoint()); age > 3*logInterval {
		r.fail("the recovery point of an idle cluster is %v old", age)
	}
	before, began := len(r.objects()), time.Now()
	for time.Since(began) < intervals*logInterval {
		r.write(r.node(1), "key", fmt.Sprint(time.Since(began)))
	}
	if n := len(r.objects()) - before; n < intervals/2 || n > intervals+1 {
		r.fail("%d objects in %d intervals", n, intervals)
	}
}

// takeover cuts only the uploader off from the bucket.
func (r *logRun) takeover() {
	r.down.Store(1)
	r.writeKeys(0, "value")
	r.catchUp(new(time.Time))
}

package sim

import (
	"slices"
	"time"

	"kai/node/internal/base/ring"
)

// base is three nodes, 3:2:2, four clients on three keys, a lossy network, cuts and restarts.
func base(name string) Scenario {
	return Scenario{
		Name: name,
		Config: Config{Nodes: 3, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 2, Timeout: 400 * time.Millisecond,
			Faults: Faults{Drop: 5, Duplicate: 5, Slow: 15, Doubt: 30}},
		Load:    Load{Clients: 4, Ops: 12, Keys: 3, Batch: true},
		Trouble: Trouble{Partitions: true, Crashes: true},
	}
}

func with(s Scenario, change func(*Scenario)) Scenario { change(&s); return s }

// moving is five nodes among which partitions move, driven by rivals.
func moving(s *Scenario) {
	s.Config.Nodes, s.Config.Moving = 5, true
	s.Load = Load{Clients: 4, Ops: 20, Keys: 3, Batch: true}
	s.Trouble = Trouble{Partitions: true, Crashes: true, Moves: true}
	s.Config.Faults = Faults{Drop: 3, Duplicate: 3, Slow: 8, Doubt: 20}
}

// resizing is partitions that move to more and fewer nodes, of which a read asks few once they are N.
func resizing(s *Scenario) {
	moving(s)
	s.Config.Quorum, s.Trouble.Resizes = ring.Quorum{N: 4, R: 1, W: 4}, true
}

// widely is rivals that are promised whole partitions all the time.
func widely(s *Scenario) {
	s.Config.WideAfter, s.Config.Timeout = 1, 200*time.Millisecond
	s.Config.Faults = Faults{Drop: 2, Duplicate: 5, Slow: 12, Doubt: 20}
	s.Load = Load{Clients: 4, Ops: 16, Keys: 4, Batch: true}
	s.Trouble = Trouble{Partitions: true, Crashes: true}
}

// scaling is a cluster that nodes leave and join, planned and moved as whole nodes do it.
func scaling(s *Scenario) {
	moving(s)
	s.Config.Nodes, s.Config.Founders = 7, 4
	s.Config.ReplaceAfter, s.Config.Tick = 250*time.Millisecond, 20*time.Millisecond
	s.Load.Ops, s.Load.Gap = 12, 140*time.Millisecond
	s.Trouble = Trouble{Partitions: true, Crashes: true, Scales: true}
}

// scalingFromOne is a cluster that grows from one node to more than N, whatever the quorum.
func scalingFromOne(s *Scenario, q ring.Quorum) {
	scaling(s)
	s.Config.Founders, s.Config.Quorum, s.Config.Nodes = 1, q, q.N+3
}

// purging is dead records that are forgotten as soon as may be, among repair and rivals.
func purging(s *Scenario) {
	s.Config.Repairing, s.Config.PurgeAge = true, time.Millisecond
	s.Config.Faults = Faults{Drop: 1, Duplicate: 5, Slow: 4}
	s.Load = Load{
		Clients: 4, Ops: 20, Keys: 5, Batch: true, Conditional: true, Expiring: true, Gap: 40 * time.Millisecond,
	}
	s.Trouble = Trouble{Partitions: true, Crashes: true}
}

// restoring is records of snapshots that come back while clients write.
func restoring(s *Scenario) {
	s.Config.Faults = Faults{Drop: 3, Duplicate: 5, Slow: 10, Doubt: 20}
	s.Load = Load{Clients: 4, Ops: 16, Keys: 2, Batch: true, Restoring: true}
	s.Trouble = Trouble{Partitions: true, Crashes: true}
}

// loading is new members that load snapshots while what has died since is forgotten.
func loading(s *Scenario) {
	moving(s)
	purging(s)
	s.Config.Snapshots, s.Trouble.Moves = true, true
}

// beginning is founders that load what the cluster begins with, some of them late.
func beginning(s *Scenario) {
	s.Load = Load{Clients: 4, Ops: 14, Keys: 4, Batch: true}
	s.Config.Begins = 4
	s.Trouble = Trouble{Partitions: true, Crashes: true}
}

// touching is keys that are seldom in memory, disks that refuse writes now and then, and clients that
// touch what is there.
func touching(s *Scenario) {
	s.Config.Disks = Disks{Cold: 40, Busy: 8}
	s.Load = Load{Clients: 4, Ops: 14, Keys: 2, Batch: true, Touching: true}
	s.Trouble = Trouble{Partitions: true, Crashes: true}
}

// lapse is records that expire while clients look.
func lapse(s *Scenario) {
	s.Load = Load{Clients: 4, Ops: 20, Keys: 4, Batch: true, Lapsing: true, Touching: true, Gap: 150 * time.Millisecond}
	s.Trouble = Trouble{Partitions: true, Crashes: true}
}

// scenarios are the clusters that must be linearizable whatever the seed.
func scenarios() []Scenario {
	return []Scenario{
		base("cuts and restarts"),
		with(base("the real store"), func(s *Scenario) { s.Config.RealStore = true }),
		with(base("the real store, quick restarts"), func(s *Scenario) {
			s.Config.RealStore, s.Trouble = true, Trouble{Quick: true}
		}),
		with(base("skewed and jumping clocks"), func(s *Scenario) {
			s.Config.Skew, s.Trouble.Jumps = 200*time.Millisecond, true
		}),
		with(base("clocks far apart, touched"), func(s *Scenario) {
			s.Load.Touching, s.Load.Ops = true, 16
			s.Config.Skew, s.Trouble.Jumps, s.Trouble.Quick = time.Minute, true, true
		}),
		with(base("coordinators stall"), func(s *Scenario) { s.Config.Faults.Stall = 20 }),
		with(base("quick restarts"), func(s *Scenario) {
			s.Trouble = Trouble{Quick: true}
			s.Config.Faults.Slow = 25
		}),
		with(base("pauses, one key"), func(s *Scenario) {
			s.Trouble = Trouble{Pauses: true, Partitions: true}
			s.Load.Keys, s.Load.Ops = 1, 8
		}),
		with(base("one node restarts all the time"), func(s *Scenario) {
			s.Config.Faults = Faults{Drop: 3, Slow: 20, Doubt: 50}
			s.Load.Keys, s.Load.Ops = 2, 9
			s.Trouble = Trouble{Quick: true, Victim: true}
		}),
		with(base("rivals for keys that come and go"), func(s *Scenario) {
			s.Config.Faults = Faults{Drop: 5, Slow: 20, Doubt: 50}
			s.Load = Load{Clients: 5, Ops: 8, Keys: 2, Conditional: true}
			s.Trouble = Trouble{Partitions: true}
		}),
		with(base("epochs move on"), func(s *Scenario) {
			s.Trouble.Epochs, s.Trouble.Quick = true, true
			s.Config.Skew = 50 * time.Millisecond
		}),
		with(base("five nodes, 3:2:2"), func(s *Scenario) {
			s.Config.Nodes, s.Config.Partitions = 5, 4
			s.Trouble.Pauses = true
		}),
		with(base("five replicas, 5:3:3"), func(s *Scenario) {
			s.Config.Nodes, s.Config.Quorum = 5, ring.Quorum{N: 5, R: 3, W: 3}
		}),
		with(base("3:1:3"), func(s *Scenario) { s.Config.Quorum = ring.Quorum{N: 3, R: 1, W: 3} }),
		with(base("two nodes of 3:2:2"), func(s *Scenario) { s.Config.Nodes = 2 }),
		with(base("partitions move"), moving),
		with(base("partitions move, the real store"), func(s *Scenario) { moving(s); s.Config.RealStore = true }),
		with(base("partitions move, quick restarts"), func(s *Scenario) {
			moving(s)
			s.Trouble.Quick, s.Config.Skew = true, 50*time.Millisecond
		}),
		with(base("partitions move, long syncs"), func(s *Scenario) {
			moving(s)
			s.Config.LongSyncs = true
		}),
		with(base("partitions move, a disk is wiped, clocks jump"), func(s *Scenario) {
			moving(s)
			s.Trouble.Wipes, s.Trouble.Jumps, s.Config.Skew = true, true, 200*time.Millisecond
		}),
		with(base("partitions grow and shrink, 3:2:2"), func(s *Scenario) {
			resizing(s)
			s.Config.Nodes, s.Config.Quorum = 4, ring.Quorum{N: 3, R: 2, W: 2}
		}),
		with(base("partitions grow and shrink, 4:1:4"), resizing),
		with(base("partitions grow and shrink, 5:3:3"), func(s *Scenario) {
			resizing(s)
			s.Config.Nodes, s.Config.Quorum = 6, ring.Quorum{N: 5, R: 3, W: 3}
		}),
		with(base("disks fill, partitions move"), func(s *Scenario) {
			moving(s)
			s.Trouble.fills = true
		}),
		with(base("disks fill, partitions grow and shrink, purge"), func(s *Scenario) {
			moving(s)
			purging(s)
			s.Trouble = Trouble{fills: true, Moves: true, Resizes: true, Partitions: true}
		}),
		with(base("disks hang"), func(s *Scenario) { s.Trouble.Hangs = true }),
		with(base("disks hang, the real store, partitions move"), func(s *Scenario) {
			moving(s)
			s.Config.RealStore, s.Trouble.Hangs = true, true
		}),
		with(base("repair"), func(s *Scenario) { s.Config.Repairing = true }),
		with(base("repair, partitions move"), func(s *Scenario) { moving(s); s.Config.Repairing = true }),
		with(base("purge"), purging),
		with(base("purge, the real store"), func(s *Scenario) { purging(s); s.Config.RealStore = true }),
		with(base("purge, partitions move"), func(s *Scenario) {
			moving(s)
			purging(s)
			s.Trouble.Moves, s.Trouble.Crashes, s.Trouble.Partitions = true, true, true
		}),
		with(base("promises of whole partitions"), widely),
		with(base("promises of whole partitions, the real store, purge"), func(s *Scenario) {
			widely(s)
			s.Config.RealStore, s.Config.Repairing, s.Config.PurgeAge = true, true, time.Millisecond
		}),
		with(base("promises of whole partitions, partitions move"), func(s *Scenario) {
			moving(s)
			widely(s)
			s.Trouble.Moves = true
		}),
		with(base("promises of whole partitions, purges, quick restarts"), func(s *Scenario) {
			widely(s)
			s.Config.Repairing, s.Config.PurgeAge, s.Trouble.Quick = true, time.Millisecond, true
		}),
		with(base("wiped disks never vote"), func(s *Scenario) { s.Trouble.Wipes = true }),
		with(base("snapshots are restored"), restoring),
		with(base("snapshots are restored, partitions move, the real store"), func(s *Scenario) {
			moving(s)
			restoring(s)
			s.Trouble.Moves, s.Config.RealStore = true, true
		}),
		with(base("founders load a snapshot"), beginning),
		with(base("founders load a snapshot, partitions move, the real store"), func(s *Scenario) {
			moving(s)
			beginning(s)
			s.Trouble.Moves, s.Config.RealStore = true, true
		}),
		with(base("touched, out of memory"), touching),
		with(base("touched, out of memory, the real store"), func(s *Scenario) {
			touching(s)
			s.Config.RealStore = true
		}),
		with(base("touched, out of memory, promises of whole partitions, purge"), func(s *Scenario) {
			widely(s)
			touching(s)
			s.Config.Repairing, s.Config.PurgeAge = true, time.Millisecond
		}),
		with(base("records expire"), lapse),
		with(base("records expire, the real store, purge, partitions move"), func(s *Scenario) {
			moving(s)
			lapse(s)
			s.Config.RealStore, s.Config.Repairing, s.Config.PurgeAge = true, true, time.Millisecond
			s.Trouble.Moves = true
		}),
		with(base("large values"), func(s *Scenario) {
			touching(s)
			s.Load.Large, s.Config.Disks = true, Disks{Cold: 20}
		}),
		with(base("large values, partitions move, repair"), func(s *Scenario) {
			moving(s)
			s.Config.Repairing, s.Trouble.Moves, s.Load.Large = true, true, true
			s.Load.Clients, s.Load.Ops, s.Load.Keys = 3, 12, 2
		}),
		with(base("disks fail"), func(s *Scenario) {
			touching(s)
			s.Config.Disks, s.Trouble.Fails = Disks{Busy: 5}, true
		}),
		with(base("disks fail, the real store"), func(s *Scenario) {
			touching(s)
			s.Config.RealStore, s.Trouble.Fails = true, true
		}),
		with(base("touched, out of memory, partitions move"), func(s *Scenario) {
			moving(s)
			touching(s)
			s.Config.Repairing, s.Trouble.Moves = true, true
		}),
		with(base("nodes leave and join"), scaling),
		// As a group does by default: partitions get more replicas.
		with(base("nodes leave and join, founded by one"), func(s *Scenario) {
			scaling(s)
			s.Config.Founders = 1
		}),
		with(base("nodes leave and join, to fewer than N"), func(s *Scenario) {
			scaling(s)
			s.Config.Shrinks = true
		}),
		with(base("nodes leave and join, founded by one, 4:1:4"), func(s *Scenario) {
			scalingFromOne(s, ring.Quorum{N: 4, R: 1, W: 4})
		}),
		with(base("nodes leave and join, founded by one, 5:3:3"), func(s *Scenario) {
			scalingFromOne(s, ring.Quorum{N: 5, R: 3, W: 3})
		}),
		with(base("nodes leave and join, founded by one, 6:2:5"), func(s *Scenario) {
			scalingFromOne(s, ring.Quorum{N: 6, R: 2, W: 5})
		}),
		with(base("nodes leave and join, the real store, purge"), func(s *Scenario) {
			scaling(s)
			s.Config.RealStore, s.Config.Repairing, s.Config.PurgeAge = true, true, time.Millisecond
		}),
		with(base("new members load snapshots"), loading),
		with(base("new members find only an old snapshot"), func(s *Scenario) {
			loading(s)
			s.Config.Mutant = LoadsOldSnapshot
		}),
		with(base("new members load snapshots, the real store, clocks jump"), func(s *Scenario) {
			loading(s)
			s.Config.RealStore, s.Config.Skew, s.Trouble.Jumps = true, 50*time.Millisecond, true
		}),
	}
}

// large is 256 nodes and 1,024 partitions. The clients' keys are at some dozens of the nodes: these the
// nemesis prefers.
func large(s *Scenario) {
	s.Config.Nodes, s.Config.Partitions, s.Config.Tick = 256, 1024, 50*time.Millisecond
	s.Load = Load{Clients: 12, Ops: 30, Keys: 16, Batch: true}
	s.Trouble.Near = true
}

// largeScenarios take as much as hundreds of the others.
func largeScenarios() []Scenario {
	return []Scenario{
		with(base("256 nodes"), large),
		with(base("256 nodes, partitions move"), func(s *Scenario) {
			moving(s)
			large(s)
		}),
	}
}

// allScenarios are those of TestSim.
func allScenarios() []Scenario {
	return slices.Concat(scenarios(), flushScenarios(), orderedScenarios(), sumScenarios(), clockScenarios(),
		zoneScenarios(), lateScenarios())
}

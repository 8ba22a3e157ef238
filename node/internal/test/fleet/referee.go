package fleet

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/member"
)

// The referee looks inside the nodes and the bucket. It judges a run, and never tells the group what to do next.

// patience is how long after the last fault the cluster may take for anything, in addition to KAI_REPLACE_AFTER.
const patience = 5 * time.Minute

// errQuorumLost means that the disks of some partition's quorum are gone and the bucket has no hibernation.
var errQuorumLost = errors.New("a quorum is lost for good")

// await polls until obstacle returns nothing. It gives up when that has become impossible, or takes too long.
func (f *fleet) await(goal string, obstacle func() string) error {
	began, intact := f.now(), f.now()
	for {
		why := obstacle()
		if why == "" {
			return nil
		}
		lost := f.lostPartitions()
		if len(lost) == 0 {
			intact = f.now()
		} else if f.now()-max(intact, time.Duration(f.calmFrom.Load())) > f.ReplaceAfter+20*time.Second {
			return fmt.Errorf("%w: partitions %v", errQuorumLost, lost)
		}
		if waited := f.now() - max(began, time.Duration(f.calmFrom.Load())); waited > patience+f.ReplaceAfter {
			return fmt.Errorf("waited %s without a fault until %s, but %s", waited.Round(time.Second), goal, why)
		}
		if !f.sleep(f.Pace) {
			return f.ctx.Err()
		}
	}
}

// awaitHealthy waits until the cluster has full redundancy and serves every key through every node.
func (f *fleet) awaitHealthy() error {
	f.storms.Wait()
	c := f.newClient(f.random.fork())
	defer c.disconnect()
	return f.await("the cluster is healthy", func() string {
		if why := f.unhealthy(); why != "" {
			return why
		}
		for _, m := range f.all() {
			c.connect(m)
			if err := c.get(keyNames(0, allKeys)...); err != nil {
				return fmt.Sprintf("a get through %s fails: %v", m, err)
			}
			if !c.set(keyName(0), 0) {
				return fmt.Sprintf("a set through %s fails", m)
			}
		}
		return ""
	})
}

func (f *fleet) unhealthy() string {
	machines, running := f.all(), map[ring.NodeID]bool{}
	for _, m := range machines {
		p := m.running()
		if !p.opened() || !m.ready.Load() {
			return m.name + " is not ready: " + m.reasons()
		}
		running[p.id] = true
	}
	founding, configurations := f.newest()
	for _, m := range machines {
		if p := m.running(); !p.opened() || p.Data().Founding.ClusterID != founding.ClusterID {
			return m.name + " is not in the newest generation"
		} else if p.Data().Background.Status() != nil {
			return m.name + " is still loading: " + m.reasons()
		} else if damaged := p.Data().Repairer.Damaged(); len(damaged) > 0 {
			return fmt.Sprintf("%s has damaged partitions: %v", m, damaged)
		} else if partition, wrong := p.wrongSums(); wrong {
			return fmt.Sprintf("the sums of partition %d on %s do not match its records", partition, m.name)
		}
	}
	for p, c := range configurations {
		missing := slices.ContainsFunc(c.Members, func(id ring.NodeID) bool { return !running[id] })
		if missing || len(c.Next) > 0 || len(c.Members) != min(f.Replicas, len(machines)) {
			return fmt.Sprintf("partition %d has the configuration %+v", p, c)
		}
	}
	// Nodes learn of a snapshot at their next poll of the bucket.
	allowed := f.BackupInterval + time.Minute
	if f.BackupContinuous > 0 {
		allowed = 4*f.BackupContinuous + f.Skew + 2*f.Pace
	}
	if age := f.now() - f.recoveryPoint(); age > allowed {
		return fmt.Sprintf("the recovery point is %s old", age.Round(time.Second))
	}
	f.excuses(futurePoint, f.recoveryPoint() > f.now())
	for _, m := range machines {
		if p := m.running(); p.opened() {
			p.tallySums()
		}
	}
	return ""
}

// damaged reports whether a story has removed records from a disk.
func (f *fleet) damaged() bool {
	return slices.ContainsFunc(f.all(), func(m *machine) bool { return m.disk.forgetful.Load() })
}

// reasons returns what the node's /readyz says.
func (m *machine) reasons() string {
	p := m.running()
	if p == nil {
		return "no node runs"
	}
	_, reasons := p.Admin.Ready()
	return strings.Join(reasons, "; ")
}

// opened returns the data path of every process that has had one.
func (f *fleet) opened() (paths []*member.DataPath) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.processes {
		if d := p.Data(); d != nil {
			paths = append(paths, d)
		}
	}
	return paths
}

// newest returns the newest generation that has served, and the newest configurations that any of its nodes has had.
func (f *fleet) newest() (founding ring.Founding, configurations []ring.Configuration) {
	for _, d := range f.opened() {
		if configurations == nil || d.Founding.Generation > founding.Generation {
			founding, configurations = d.Founding, make([]ring.Configuration, f.Partitions)
		}
		for p, known := range configurations {
			c := d.Table.Configuration(ring.Partition(p))
			if d.Founding.ClusterID == founding.ClusterID && c.Epoch > known.Epoch {
				configurations[p] = c
			}
		}
	}
	return founding, configurations
}

// lostPartitions returns the partitions that only an operator can bring back.
func (f *fleet) lostPartitions() (lost []int) {
	disks := map[ring.NodeID]bool{}
	for _, m := range f.all() {
		id, _ := m.disk.state()
		disks[id] = true
	}
	lacksQuorum := func(members []ring.NodeID) bool {
		left := slices.DeleteFunc(slices.Clone(members), func(id ring.NodeID) bool { return !disks[id] })
		return len(members) > 0 && len(left) < majority(len(members))
	}
	ground, err := generation.Registry{Bucket: f.refereeBucket.Get, Name: clusterName}.Ground(f.ctx)
	if err != nil || ground.Founded == nil || ground.Hibernated {
		return nil
	}
	founding, configurations := f.newest()
	if ground.Founded.ClusterID != founding.ClusterID { // it is registered, but has not served yet
		configurations = placement.Configurations(*ground.Founded)
	}
	for p, c := range configurations {
		if lacksQuorum(c.Members) || lacksQuorum(c.Next) {
			lost = append(lost, p)
		}
	}
	return lost
}

// recoveryPoint returns the latest time up to which any node has said that the bucket holds every write, or -1.
func (f *fleet) recoveryPoint() time.Duration {
	point := time.Duration(-1)
	for _, d := range f.opened() {
		status := d.BackupStatus()
		for _, t := range []*time.Time{status.Newest, status.RecoveryPoint} {
			if t != nil {
				point = max(point, t.Sub(f.began)-f.Skew, 0)
			}
		}
	}
	return point
}

package health

import (
	"encoding/binary"
	"math"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/storage/damage"
)

// partitionState orders the states of a partition from the best to the worst.
type partitionState uint8

const (
	replicated partitionState = iota
	moving
	underReplicated
	readOnly
	noQuorum
	numStates
)

// partitionCounts counts the partitions in each state.
type partitionCounts [numStates]int

// classify returns the state of each partition.
func classify(f *Facts) []partitionState {
	readers, writers, failing := replicas.Set{}, replicas.Set{}, map[ring.NodeID]damage.Set{}
	for i := range f.Nodes {
		id := ring.NodeID(f.Nodes[i].ID)
		reads, writes := f.Nodes[i].serves()
		readers[id], writers[id] = reads || writes, writes
		if r := f.Nodes[i].Report; r != nil && r.Damage != nil {
			failing[id] = r.Damage.Failing
		}
	}
	states := make([]partitionState, len(f.Placement))
	for p, c := range f.Placement {
		reads := func(id ring.NodeID) bool { return readers.Has(id) && !failing[id].Has(ring.Partition(p)) }
		writes := func(id ring.NodeID) bool { return writers.Has(id) && reads(id) }
		switch {
		case !replicas.CanRead(f.Quorum, c, reads):
			states[p] = noQuorum
		case !replicas.CanWrite(f.Quorum, c, reads, writes):
			states[p] = readOnly
		case replicas.Count(c.Members, writes) < f.Quorum.N:
			states[p] = underReplicated
		case len(c.Next) > 0:
			states[p] = moving
		}
	}
	return states
}

var stateLetters = [numStates]byte{
	replicated: console.PartitionHealthy, moving: console.PartitionMoving,
	underReplicated: console.PartitionUnderReplicated,
	readOnly:        console.PartitionUnavailable, noQuorum: console.PartitionUnavailable,
}

func ownership(f *Facts) console.Ownership {
	o := console.Ownership{
		NodeID: f.Status.NodeID, Partitions: len(f.Placement),
		Nodes: []string{}, Owners: []byte{}, Moves: []console.PartitionMove{},
	}
	indexes := map[ring.NodeID]int{}
	index := func(id ring.NodeID) int {
		i, ok := indexes[id]
		if !ok {
			i, indexes[id] = len(o.Nodes), len(o.Nodes)
			o.Nodes = append(o.Nodes, string(id))
		}
		return i
	}
	for _, n := range f.Nodes {
		index(ring.NodeID(n.ID))
	}
	for _, c := range f.Placement {
		o.Replicas = max(o.Replicas, len(c.Members))
	}
	letters := make([]byte, len(f.Placement))
	for p, state := range classify(f) {
		c := f.Placement[p]
		letters[p] = stateLetters[state]
		for i := range o.Replicas {
			owner := math.MaxUint16
			if i < len(c.Members) {
				owner = index(c.Members[i])
			}
			o.Owners = binary.LittleEndian.AppendUint16(o.Owners, uint16(owner))
		}
		if len(c.Next) > 0 {
			move := console.PartitionMove{Partition: p}
			for _, id := range c.Next {
				move.To = append(move.To, index(id))
			}
			o.Moves = append(o.Moves, move)
		}
	}
	o.States = string(letters)
	return o
}

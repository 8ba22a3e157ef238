package sim

import (
	"fmt"
	"maps"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// wrongSum describes a leaf whose sum a replica reports differently from what its disk holds, if there is one. It
// counts the sums, and those that it cannot compare.
func (c *Cluster) wrongSum(counters map[string]uint64) string {
	for _, n := range c.nodes {
		inc := n.current()
		if inc == nil || !inc.alive() {
			continue
		}
		for key, enc := range n.disk.copyRecords() {
			hash := ring.Hash([]byte(key))
			p := ring.PartitionOf(hash, c.Partitions)
			if _, _, err := inc.volume.Get(nil, p, hash, []byte(key)); err != nil { // SumWith looks only into memory
				return err.Error()
			}
			got, ok := inc.Replica.SumWith(p, hash, []byte(key), record.PeekBallot(enc))
			want := n.disk.leafSum(p, message.Leaf(hash))
			again, still := inc.Replica.SumWith(p, hash, []byte(key), record.PeekBallot(enc)) // no write came between
			counters["sums"]++
			if !ok || !still || got != again {
				counters["sums_unknown"]++
			} else if got != want {
				return fmt.Sprintf("node %d has a wrong sum for the leaf of %s", n.index, key)
			}
		}
	}
	return ""
}

func (d *disk) copyRecords() map[string][]byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.records)
}

func (d *disk) leafSum(p ring.Partition, leaf int) (sum uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, enc := range d.records {
		if hash := ring.Hash([]byte(key)); d.of[key] == p && message.Leaf(hash) == leaf {
			sum += message.Term(hash, record.PeekBallot(enc))
		}
	}
	return sum
}

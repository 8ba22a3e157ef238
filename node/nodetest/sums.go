package nodetest

import (
	"fmt"
	"maps"

	"kai/node/message"
	"kai/node/record"
	"kai/node/ring"
)

// wrongSum describes a leaf whose sum a replica reports differently from what its disk holds, if there is one.
func (c *Cluster) wrongSum() string {
	for _, n := range c.nodes {
		inc := n.current()
		if inc == nil || !inc.alive() {
			continue
		}
		for key, enc := range n.disk.copyRecords() {
			hash := ring.Hash([]byte(key))
			p := ring.PartitionOf(hash, c.Partitions)
			got, ok := inc.Replica.SumWith(p, hash, []byte(key), record.PeekBallot(enc))
			want := n.disk.leafSum(p, message.Leaf(hash))
			again, still := inc.Replica.SumWith(p, hash, []byte(key), record.PeekBallot(enc)) // no write came between
			if ok && still && got == again && got != want {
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

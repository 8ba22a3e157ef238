package sim

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

const initialValue = "begins"

// initialSnapshot is the snapshot of an earlier cluster, with a later epoch and twice as many partitions.
func (c *Cluster) initialSnapshot() *snapshot {
	s := &snapshot{rows: make([][]item, 2*c.Partitions)}
	for k := range c.Begins {
		key, stamp := fmt.Appendf(nil, "key%d", k), record.NewStamp(record.Ticks(time.Unix(1750000000, 0))+uint64(k), 7)
		enc := record.Append(nil, key, &record.Record{
			Kind: record.Value, Value: []byte(initialValue), Version: stamp, CAS: stamp,
			Ballot: record.Ballot{Epoch: 9, Stamp: stamp},
		})
		p := ring.PartitionOf(ring.Hash(key), len(s.rows))
		s.rows[p] = append(s.rows[p], item{key, enc})
	}
	return s
}

// begunWith returns the writes that the initial snapshot stands for. They precede the history.
func (c *Cluster) begunWith() (ops []porcupine.Operation) {
	for k := range c.Begins {
		ops = append(ops, porcupine.Operation{
			ClientId: 900 + k, Input: input{kind: record.Set, key: fmt.Sprintf("key%d", k), arg: initialValue},
			Output: output{status: record.Stored}, Call: -2, Return: -1,
		})
	}
	return ops
}

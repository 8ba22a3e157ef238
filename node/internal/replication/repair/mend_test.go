package repair

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// spoilt is a replica's disk with damaged records.
type spoilt struct {
	quietLocal
	keys []string
}

func (s *spoilt) Page(_ ring.Partition, _ uint32, after []byte, _ *message.LeafSet, _ int, _ func(uint64, []byte, []byte) error) ([]byte, error) {
	for _, key := range s.keys {
		if key > string(after) {
			return nil, fmt.Errorf("scan: %w", &record.Damaged{Key: []byte(key), Err: record.ErrCorrupt})
		}
	}
	return nil, nil
}

// A damaged record does not keep its partition from being compared: it is written anew from what the others have.
func TestDamagedRecordsAreMended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, rewritten := &spoilt{keys: []string{"a", "b", "c"}}, ""
		own := &scripted{answer: func(q *message.Request) message.Reply {
			switch {
			case len(disk.keys) == 0:
				return message.Reply{Status: message.OK, Items: make([]byte, 8*message.Leaves)}
			case q.Digest:
				return message.Reply{Status: message.Busy}
			}
			return message.Reply{Status: message.Corrupt}
		}}
		all := map[ring.NodeID]Replica{"a": own, "b": &member{}, "c": &member{}}
		r := newRepairer(Options{Self: "a", Partitions: 1, Timeout: time.Second, Logger: slog.New(slog.DiscardHandler), Local: disk,
			Configuration: func(ring.Partition) ring.Configuration {
				return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b", "c"}}
			},
			Peer: func(id ring.NodeID) Replica { return all[id] },
			Rewrite: func(key []byte) {
				rewritten += string(key)
				if rewritten == "abc" {
					disk.keys = nil
				}
			}})
		r.Pass(t.Context())
		if c := r.Counters(); rewritten != "abc" || c.Failed.Load() != 0 || c.Compared.Load() != 2 {
			t.Errorf("%q were written anew, %d comparisons, %d failed", rewritten, c.Compared.Load(), c.Failed.Load())
		}
	})
}

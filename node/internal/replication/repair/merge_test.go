package repair

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

type stamps map[string]record.Stamp

// readOnly serves records so large that each fills a page. A nil map is a node that is down.
func readOnly(held stamps) Replica {
	return &scripted{answer: func(q *message.Request) message.Reply {
		if held == nil || q.Kind != message.Sums && q.Kind != message.Transfer {
			return message.Reply{Status: message.NotVoting}
		}
		sums, page := make([]byte, 8*message.Leaves), message.BeginPage(nil)
		for _, key := range slices.Sorted(maps.Keys(held)) {
			hash, ballot := ring.Hash([]byte(key)), record.Ballot{Epoch: 1, Stamp: held[key]}
			sum := sums[8*message.Leaf(hash):]
			binary.LittleEndian.PutUint64(sum, binary.LittleEndian.Uint64(sum)+message.Term(hash, ballot))
			if q.Kind == message.Transfer && key > string(q.Key) && (*message.LeafSet)(q.Items).Has(message.Leaf(hash)) {
				r := &record.Record{Ballot: ballot, Kind: record.Value, Value: make([]byte, 1<<20)}
				page, _ = message.AppendRow(page, []byte(key), record.Append(nil, []byte(key), r))
			}
		}
		if q.Kind == message.Sums {
			page = sums
		}
		return message.Reply{Status: message.OK, Items: page}
	}}
}

func TestMerger(t *testing.T) {
	a, b := stamps{"k1": 1, "k2": 5, "k3": 1, "k5": 1}, stamps{"k1": 1, "k2": 2, "k3": 4, "k4": 1}
	const merged = "k1=1 k2=5 k3=4 k4=1 k5=1 "
	for name, tt := range map[string]struct {
		self ring.NodeID
		held map[ring.NodeID]stamps
		next []ring.NodeID
		want string // empty for an error
	}{
		"member":              {"b", map[ring.NodeID]stamps{"a": a, "b": b}, nil, merged},
		"not a member":        {"z", map[ring.NodeID]stamps{"a": {}, "b": b, "c": a}, nil, merged},
		"moving":              {"a", map[ring.NodeID]stamps{"a": a, "b": b}, []ring.NodeID{"a", "b", "x"}, merged},
		"too few replicas":    {"a", map[ring.NodeID]stamps{"a": a}, nil, ""},
		"may have moved away": {"a", map[ring.NodeID]stamps{"a": a, "b": b}, []ring.NodeID{"a", "x", "y"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			m := newRepairer(Options{
				Self: tt.self, Partitions: 1, Peer: func(id ring.NodeID) Replica { return readOnly(tt.held[id]) },
				Configuration: func(ring.Partition) ring.Configuration {
					return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b", "c"}, Next: tt.next}
				},
			}).Merger(ring.Quorum{N: 3, R: 2, W: 2})
			sums, _ := m.Sums(t.Context(), 0) // after an error, Records fails too
			var leaves []int
			for leaf, sum := range sums {
				if sum != 0 {
					leaves = append(leaves, leaf)
				}
			}
			got := ""
			err := m.Records(t.Context(), 0, leaves, func(_ uint64, key, enc []byte) error {
				got += fmt.Sprintf("%s=%d ", key, uint64(record.PeekBallot(enc).Stamp))
				return nil
			}, func() error { return nil })
			if got != tt.want || (err != nil) != (tt.want == "") {
				t.Errorf("got %q, %v; want %q", got, err, tt.want)
			}
		})
	}
}

// One corrupt record must not cost the final snapshot while the other replicas hold every acknowledged write.
func TestMergerRetriesWithoutAnUnreadableReplica(t *testing.T) {
	held := stamps{"k": 1}
	corrupt := &scripted{answer: func(q *message.Request) message.Reply {
		if q.Kind == message.Transfer {
			return message.Reply{Status: message.Corrupt}
		}
		return readOnly(held).(*scripted).answer(q)
	}}
	for _, third := range []stamps{held, nil} {
		peers := map[ring.NodeID]Replica{"a": corrupt, "b": readOnly(held), "c": readOnly(third)}
		r := newRepairer(Options{
			Self: "a", Partitions: 1, Peer: func(id ring.NodeID) Replica { return peers[id] },
			Configuration: func(ring.Partition) ring.Configuration {
				return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b", "c"}}
			},
		})
		read := func() (keys string) {
			_ = r.Merger(ring.Quorum{N: 3, R: 2, W: 2}).Records(t.Context(), 0, []int{message.Leaf(ring.Hash([]byte("k")))},
				func(_ uint64, key, _ []byte) error { keys += string(key); return nil }, func() error { return nil })
			return keys
		}
		// With the third replica down, the second alone may lack an acknowledged write.
		if first, second := read(), read(); first != "" || (second == "k") != (third != nil) {
			t.Errorf("third replica up: %t; read %q, then %q", third != nil, first, second)
		}
	}
}

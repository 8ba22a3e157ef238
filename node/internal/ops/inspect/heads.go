package inspect

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/record"
)

const (
	topicHeads = "keys.heads"
	// batchKeys of the longest keys fit in query.MaxQuestion.
	batchKeys = 32
)

// head is a replica's record of a key without the value. The zero head stands for no record.
type head struct {
	Kind    record.Kind    `json:"kind"`
	Ballot  record.Ballot  `json:"ballot"`
	Version record.Version `json:"version"`
	CAS     record.Version `json:"cas"`
	Bytes   int            `json:"bytes"`
	Flags   uint32         `json:"flags"`
	Expiry  uint32         `json:"expiry"`
	Era     uint32         `json:"era"`
	Stale   bool           `json:"stale"`
	Corrupt bool           `json:"corrupt"`
	Detail  string         `json:"detail"`
}

// headOf describes a checked record that lacks omitted bytes of its value.
func headOf(enc []byte, omitted int) head {
	var r record.Record
	record.View(enc, &r)
	return head{
		Kind: r.Kind, Ballot: r.Ballot, Version: r.Version, CAS: r.CAS, Bytes: len(r.Value) + omitted, Flags: r.Flags,
		Expiry: r.Expiry, Era: r.Era, Stale: r.Marks&record.Stale != 0,
	}
}

var corruptHead = head{Corrupt: true, Detail: "the record failed its checksum: check the node's disk"}

type headsQuestion struct {
	Keys [][]byte `json:"keys"`
}

type headsAnswer struct {
	Era   uint32 `json:"era"`
	Heads []head `json:"heads"`
}

func (in *Inspector) answerHeads(ctx context.Context, q headsQuestion) (a headsAnswer, err error) {
	c := in.o.Cluster()
	if c == nil {
		return a, errNoDataPath
	}
	for _, key := range q.Keys {
		if err := ctx.Err(); err != nil {
			return a, err
		}
		if len(key) == 0 || len(key) > record.MaxKey {
			return a, errors.New("the query has an invalid key")
		}
		p := c.partitionOf(key)
		h, err := readHead(c.Replica, p, key)
		switch {
		case err != nil:
			return a, err
		case h.Corrupt:
		case !c.Replica.Healthy():
			h.Detail = "the node does not vote, so requests ignore this replica: see kai status"
		case !c.Configuration(p).Has(in.o.Self):
			h.Detail = "the node does not count itself as a replica, because a move is starting or has just ended"
		}
		a.Heads = append(a.Heads, h)
	}
	a.Era = c.Replica.Era()
	return a, nil
}

var errScanDone = errors.New("scan done")

// readHead scans for one key. Unlike a read, that leaves a large value on the disk and the cache as it is.
func readHead(r Replica, p ring.Partition, key []byte) (h head, err error) {
	err = r.Heads(p, preceding(key), func(found, enc []byte, omitted int) error {
		if bytes.Equal(found, key) {
			h = headOf(enc, omitted)
		}
		return errScanDone
	})
	var damaged *record.Damaged
	switch {
	case errors.As(err, &damaged) && bytes.Equal(damaged.Key, key):
		return corruptHead, nil
	case damaged != nil, errors.Is(err, errScanDone): // the damage is that of a later key
		return h, nil
	}
	return h, err
}

// preceding returns the greatest possible key below key, which is not empty.
func preceding(key []byte) []byte {
	prefix, last := key[:len(key)-1], key[len(key)-1]
	if last == 0 {
		return prefix
	}
	return slices.Concat(prefix, []byte{last - 1}, bytes.Repeat([]byte{0xff}, record.MaxInternalKey-len(key)))
}

// location is a key's partition and what its replicas have answered.
type location struct {
	key       []byte
	partition ring.Partition
	conf      ring.Configuration
	replicas  []replicaHead
	era       uint32 // the latest that this node or a replica knows
}

type replicaHead struct {
	head
	node ring.NodeID
	err  error
}

func (r *replicaHead) readable() bool { return r.err == nil && !r.Corrupt }

// locate asks the replicas of up to batchKeys keys for their heads, with one query for each node. If only is not
// nil, the nodes that it lacks count as unreachable without being asked.
func (in *Inspector) locate(ctx context.Context, c *Cluster, keys [][]byte, only []ring.NodeID) []location {
	type place struct{ key, replica int }
	all, places := make([]location, len(keys)), map[ring.NodeID][]place{}
	for i, key := range keys {
		p := c.partitionOf(key)
		l := location{key: key, partition: p, conf: c.Configuration(p), era: c.Replica.Era()}
		for j, node := range slices.Concat(l.conf.Members, l.conf.Next) {
			if j < len(l.conf.Members) || !slices.Contains(l.conf.Members, node) {
				places[node] = append(places[node], place{i, len(l.replicas)})
				l.replicas = append(l.replicas, replicaHead{node: node, err: query.ErrUnreachable})
			}
		}
		all[i] = l
	}
	question := func(node ring.NodeID) any {
		var q headsQuestion
		for _, at := range places[node] {
			q.Keys = append(q.Keys, keys[at.key])
		}
		return q
	}
	nodes := slices.DeleteFunc(slices.Collect(maps.Keys(places)), func(node ring.NodeID) bool {
		return only != nil && !slices.Contains(only, node)
	})
	for _, a := range query.AskEach[headsAnswer](ctx, in.o.Queries, nodes, topicHeads, question) {
		if a.Err == nil && len(a.Value.Heads) != len(places[a.Node]) {
			a.Err = errors.New("the node sent a malformed answer")
		}
		for i, at := range places[a.Node] {
			l := &all[at.key]
			if l.replicas[at.replica].err = a.Err; a.Err == nil {
				l.replicas[at.replica].head, l.era = a.Value.Heads[i], max(l.era, a.Value.Era)
			}
		}
	}
	return all
}

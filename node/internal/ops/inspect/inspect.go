// Package inspect answers operators' questions about keys: which version each replica has, and which keys are the
// hottest and the largest. It changes no record, and puts no key in a log or an error. See DESIGN.md.
package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/frontend/hotkeys"
	"kai/node/record"
)

// Replica is the local replica. *replica.Replica implements it.
type Replica interface {
	Heads(p ring.Partition, after []byte, visit func(key, head []byte, omitted int) error) error
	Era() uint32
	Healthy() bool
}

// Cluster holds the dependencies that exist once the data path is open.
type Cluster struct {
	Partitions    int
	Configuration func(ring.Partition) ring.Configuration
	Replica       Replica
}

func (c *Cluster) partitionOf(key []byte) ring.Partition {
	return ring.PartitionOf(ring.Hash(key), c.Partitions)
}

// Options configure an Inspector. All fields are required.
type Options struct {
	Self    ring.NodeID
	View    func() *ring.View
	Queries *query.Service
	Sampler *hotkeys.Sampler
	// Cluster returns nil until the data path is open.
	Cluster func() *Cluster
}

// Inspector implements web.KeyInspector. It is safe for concurrent use.
type Inspector struct{ o Options }

var errNoDataPath = errors.New("the node has not joined a cluster or is still loading its data: see kai status")

// New returns an Inspector and makes it answer other nodes' queries.
func New(o Options) *Inspector {
	in := &Inspector{o}
	query.Handle(o.Queries, topicHeads, in.answerHeads)
	query.Handle(o.Queries, topicSample, in.answerSample)
	query.Handle(o.Queries, topicCorrect, in.answerCorrect)
	return in
}

// InspectKey implements web.KeyInspector.
func (in *Inspector) InspectKey(ctx context.Context, key []byte) (console.KeyInspection, error) {
	c := in.o.Cluster()
	if c == nil {
		return console.KeyInspection{}, errNoDataPath
	}
	l := in.locate(ctx, c, [][]byte{key}, nil)[0]
	result := console.KeyInspection{
		KeyName: console.NameKey(key), NodeID: string(in.o.Self), Partition: int(l.partition), Epoch: l.conf.Epoch,
		Moving: len(l.conf.Next) > 0, Coordinator: string(l.conf.Members[0]),
	}
	view, now, newest := in.o.View(), time.Now(), l.newest()
	for _, r := range l.replicas {
		info, _ := view.Find(r.node)
		row := console.KeyReplica{
			Node: string(r.node), Zone: info.Zone, Addr: info.PeerAddr, Role: roleOf(l.conf, r.node),
			State: l.stateOf(&r, now), Detail: r.Detail,
		}
		if r.err != nil {
			row.Detail = r.err.Error()
		}
		if r.readable() {
			row.Version = r.version()
			row.Newest = r.Kind == newest.Kind && r.Version == newest.Version
			// Replicas purge a dead record one at a time, and clients cannot tell it from none.
			row.Behind = !row.Newest && (!r.Ballot.IsZero() || l.isLive(newest, now))
		}
		result.Replicas = append(result.Replicas, row)
	}
	result.Agreement, result.Summary = judge(result.Replicas, now)
	return result, nil
}

func roleOf(conf ring.Configuration, node ring.NodeID) string {
	switch {
	case !slices.Contains(conf.Members, node):
		return console.ReplicaJoining
	case len(conf.Next) > 0 && !slices.Contains(conf.Next, node):
		return console.ReplicaLeaving
	}
	return console.ReplicaMember
}

// newest returns the readable replica with the highest ballot, or nil if there is none.
func (l *location) newest() (newest *replicaHead) {
	for i := range l.replicas {
		if r := &l.replicas[i]; r.readable() && (newest == nil || newest.Ballot.Less(r.Ballot)) {
			newest = r
		}
	}
	return newest
}

func (l *location) stateOf(r *replicaHead, now time.Time) string {
	switch {
	case r.err != nil:
		return console.KeyUnreachable
	case r.Corrupt:
		return console.KeyCorrupt
	case r.Kind == record.Absent:
		return console.KeyAbsent
	case r.Kind == record.Tombstone:
		return console.KeyDeleted
	case r.Era < l.era && record.Precedes(r.Version, l.era):
		return console.KeyFlushed
	case r.Expiry != 0 && int64(r.Expiry) <= now.Unix():
		return console.KeyExpired
	case r.Stale:
		return console.KeyStale
	}
	return console.KeyPresent
}

func (l *location) isLive(r *replicaHead, now time.Time) bool {
	state := l.stateOf(r, now)
	return state == console.KeyPresent || state == console.KeyStale
}

func (h *head) version() *console.KeyVersion {
	if h.Kind == record.Absent {
		return nil
	}
	v := &console.KeyVersion{
		Ballot: h.Ballot.String(), CAS: uint64(h.CAS), Bytes: h.Bytes, Flags: h.Flags, Written: h.Version.Time(),
	}
	if h.Expiry != 0 {
		v.Expires = time.Unix(int64(h.Expiry), 0).UTC()
	}
	return v
}

// recentWrite is the age below which a write may still be on its way to some replicas.
const recentWrite = 2 * time.Second

// judge returns the agreement of the replicas and its explanation.
func judge(replicas []console.KeyReplica, now time.Time) (agreement, summary string) {
	var behind, joining, corrupt, silent int
	var newest console.KeyReplica
	for _, r := range replicas {
		switch {
		case r.State == console.KeyUnreachable:
			silent++
		case r.State == console.KeyCorrupt:
			corrupt++
		case r.Behind && r.Role == console.ReplicaJoining:
			joining++
		case r.Behind:
			behind++
		case r.Newest:
			newest = r
		}
	}
	var sentences []string
	say := func(count int, singular, plural string) {
		if count == 1 {
			sentences = append(sentences, "1 "+singular)
		} else if count > 1 {
			sentences = append(sentences, fmt.Sprintf("%d %s", count, plural))
		}
	}
	switch {
	case silent == len(replicas):
		return console.KeyIncomplete, "No replica answered; see kai status."
	case behind+joining+corrupt > 0:
		agreement = console.KeyDiverged
	case silent > 0:
		agreement = console.KeyIncomplete
		sentences = append(sentences, "The key is "+newest.State+" on the replicas that answered.")
	default:
		return console.KeyAgreed, "All replicas agree: the key is " + newest.State + "."
	}
	say(behind, "replica is behind.", "replicas are behind.")
	say(corrupt, "replica holds a corrupt record.", "replicas hold a corrupt record.")
	switch {
	case behind > 0 && newest.Version != nil && now.Sub(newest.Version.Written) < recentWrite:
		sentences = append(sentences, "The newest write may still be in progress.")
	case behind+corrupt > 0:
		sentences = append(sentences, "Reads use a quorum; background repair or the next write updates the rest.")
	}
	say(joining, "joining replica has not received the key yet.", "joining replicas have not received the key yet.")
	say(silent, "replica did not answer; see kai status.", "replicas did not answer; see kai status.")
	return agreement, strings.Join(sentences, " ")
}

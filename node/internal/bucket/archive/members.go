package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
)

const (
	tagNoBucket = "off"
	tagNoKey    = "none"
	maxTagKeys  = 4 // gossip metadata is small
)

// Tag summarizes a node's backup settings for gossip: the IDs of its first keys, separated by commas. It is never
// empty.
func Tag(o BucketOptions) string {
	if o.URL == "" {
		return tagNoBucket
	}
	key, _ := o.keyRing() // Open reports an invalid key
	ids := key.IDs()
	return cmp.Or(strings.Join(ids[:min(len(ids), maxTagKeys)], ","), tagNoKey)
}

func tagHas(tag, key string) bool { return slices.Contains(strings.Split(tag, ","), key) }

// KeyConflict explains why a node with that tag can back nothing up together with the cluster's other members: they all
// encrypt with keys that it lacks. It is empty otherwise, and so while encryption is being turned on.
func KeyConflict(self ring.NodeID, tag string, nodes []ring.NodeInfo) (conflict string) {
	allKeys := func(tag string) bool {
		return tag != tagNoBucket && tag != tagNoKey && strings.Count(tag, ",")+1 < maxTagKeys
	}
	shared := func(n ring.NodeInfo) bool {
		return slices.ContainsFunc(strings.Split(tag, ","), func(key string) bool { return tagHas(n.Backup, key) })
	}
	for _, n := range nodes {
		switch {
		case n.ID == self || !n.Alive || n.Slot < 0:
		case !allKeys(tag) && tag != tagNoKey || !allKeys(n.Backup) || shared(n):
			return ""
		default:
			conflict = fmt.Sprintf("its KAI_BACKUP_KEY (%s) has none of the keys of the other nodes (%s on node %s), "+
				"which would stop the backups; to change the key, set NEW,OLD first", tag, n.Backup, n.ID)
		}
	}
	return conflict
}

// WriteKey returns the ID of the key that this node encrypts with, or "" if it has none. That is its first key,
// unless more live nodes hold a later one. A new key thus takes effect when a rolling restart has reached every node.
func (a *Archiver) WriteKey() string {
	if key := a.writeTag(); key != tagNoKey {
		return key
	}
	return ""
}

// Bucket is an Opener whose bucket encrypts with WriteKey.
func (a *Archiver) Bucket(ctx context.Context) (*backup.Bucket, error) { return a.o.Bucket(ctx) }

func (a *Archiver) writeTag() (best string) {
	if !strings.Contains(a.o.Tag, ",") {
		return a.o.Tag
	}
	members, most := a.o.Members(), -1
	for key := range strings.SplitSeq(a.o.Tag, ",") {
		holders := 0
		for _, m := range members {
			if m.Alive && tagHas(m.Backup, key) {
				holders++
			}
		}
		if holders > most {
			best, most = key, holders
		}
	}
	return best
}

// participants returns the nodes that can be expected to upload their share of this node's snapshots.
func (a *Archiver) participants() map[ring.NodeID]bool {
	all, key := map[ring.NodeID]bool{a.o.Self: true}, a.writeTag()
	for _, m := range a.o.Members() {
		if m.Alive && tagHas(m.Backup, key) {
			all[m.ID] = true
		}
	}
	return all
}

// outvoted reports whether more live nodes use another key than this node's. Such a node begins no snapshots and
// does not prune: it would take the scheduled name for a snapshot that the others can neither join nor read.
func (a *Archiver) outvoted() bool {
	own, others := len(a.participants()), map[string]int{}
	for _, m := range a.o.Members() {
		if !m.Alive || m.Backup == tagNoBucket {
			continue
		}
		for key := range strings.SplitSeq(m.Backup, ",") {
			if others[key]++; others[key] > own {
				return true
			}
		}
	}
	return false
}

// mismatch describes a live node whose backup settings differ from this node's, if there is one.
func (a *Archiver) mismatch() string {
	key := a.writeTag()
	for _, m := range a.o.Members() {
		switch {
		case !m.Alive || tagHas(m.Backup, key):
		case m.Backup == tagNoBucket:
			return fmt.Sprintf("node %s has no bucket: set the same KAI_BACKUP_URL on all nodes", m.ID)
		default:
			return fmt.Sprintf("node %s has backup key %q, but this node has %q: "+
				"set the same KAI_BACKUP_KEY on all nodes", m.ID, m.Backup, a.o.Tag)
		}
	}
	return ""
}

// turns returns how long a snapshot must stall before this node uploads a partition; negative if it is no member.
// Participating members are ranked by rendezvous hashing, which spreads the work evenly.
func (a *Archiver) turns(snapshot string, step time.Duration) func(partition int) time.Duration {
	var participants map[ring.NodeID]bool
	var asOf time.Time
	return func(p int) time.Duration {
		members := a.o.Configuration(ring.Partition(p)).Members
		if !slices.Contains(members, a.o.Self) {
			return -1
		}
		if time.Since(asOf) >= finalLook { // not once for each of thousands of partitions
			participants, asOf = a.participants(), time.Now()
		}
		weight := func(node ring.NodeID) uint64 {
			return ring.Hash(fmt.Appendf(binary.LittleEndian.AppendUint32(nil, uint32(p)), "%s %s", snapshot, node))
		}
		var delay time.Duration
		own := weight(a.o.Self)
		for _, m := range members {
			if participants[m] && weight(m) > own {
				delay += step
			}
		}
		return delay
	}
}

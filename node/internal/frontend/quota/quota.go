// Package quota measures the bytes that the cluster stores for each user who has a storage limit.
//
// Each node scans the users' prefixes in the partitions whose first live member it is, and every node adds up the
// latest scans of all. Keys are spread evenly, so partitions without a scan count like the average of the others.
// Writes are not tracked: a limit costs the write path nothing, and in return takes effect only after a scan.
package quota

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/base/secure"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/query"
	"kai/node/internal/frontend/users"
	"kai/node/record"
)

const (
	topic = "stored bytes"
	// interval separates two scans, and two sums.
	interval = 5 * time.Second
	// rest is how many times as long as it works a scan rests, to leave the node to clients.
	rest = 19
	// pageRecords bounds the work between two rests, and minRest the number of timers.
	pageRecords = 4096
	minRest     = 10 * time.Millisecond
)

// Options are the dependencies of a Meter. All are required.
type Options struct {
	Self       ring.NodeID
	Users      func() *users.Table
	Queries    *query.Service
	View       func() *ring.View
	Partitions int
	Members    func(ring.Partition) []ring.NodeID
	// Heads, Unloaded and Era are the replica's methods of the same names.
	Heads    func(p ring.Partition, after []byte, visit func(key, head []byte, omitted int) error) error
	Unloaded func(ring.Partition) bool
	Era      func() uint32
	// Wall decides which records have expired.
	Wall   func() time.Time
	Logger *slog.Logger
}

// scan is a node's answer to the query. Releases exchange it, so fields may be added but never changed.
type scan struct {
	// Partitions counts those that were scanned whole.
	Partitions int `json:"partitions"`
	// Bytes is indexed by idOf.
	Bytes map[uint64]int64 `json:"bytes"`
}

// idOf identifies a set of prefixes, so that nodes with different user files never add up different keys.
func idOf(u *users.User) uint64 {
	var prefixes []string
	for _, prefix := range u.Prefixes() {
		prefixes = append(prefixes, string(prefix))
	}
	digest := secure.DigestOfSet(prefixes)
	return binary.BigEndian.Uint64(digest[:])
}

// Meter keeps the stored bytes of the users' accounts up to date.
type Meter struct {
	o      Options
	latest atomic.Pointer[scan]
	owed   time.Duration // the rest that the scan has yet to take
}

// New returns a Meter that answers other nodes' queries at once.
func New(o Options) *Meter {
	m := &Meter{o: o}
	m.latest.Store(&scan{})
	query.Handle(o.Queries, topic, func(context.Context, struct{}) (*scan, error) { return m.latest.Load(), nil })
	return m
}

// Run scans and sums until ctx ends, and returns nil.
func (m *Meter) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	for _, step := range []func(context.Context){m.scan, m.sum} {
		tasks.Go(func() {
			for again := true; again; again = beat.Sleep(ctx, interval) {
				step(ctx)
			}
		})
	}
	tasks.Wait()
	return nil
}

// limited returns the users who have a storage limit.
func (m *Meter) limited() []*users.User {
	return slices.DeleteFunc(m.o.Users().All(), func(u *users.User) bool { return u.Limits.StoredBytes == 0 })
}

// sum updates the accounts from the latest scans. One that no scan covers keeps its value.
func (m *Meter) sum(ctx context.Context) {
	limited := m.limited()
	if len(limited) == 0 {
		return
	}
	answers := query.AskAll[scan](ctx, m.o.Queries, topic, struct{}{})
	for _, u := range limited {
		id, stored, partitions := idOf(u), int64(0), 0
		for _, a := range answers {
			if n, ok := a.Value.Bytes[id]; ok {
				stored += n
				partitions += a.Value.Partitions
			}
		}
		if partitions > 0 {
			u.Account.SetStored(int64(float64(stored) * (float64(m.o.Partitions) / float64(partitions))))
		}
	}
}

// scan measures this node's share of the partitions.
func (m *Meter) scan(ctx context.Context) {
	wanted := map[uint64][][]byte{}
	for _, u := range m.limited() {
		wanted[idOf(u)] = u.Prefixes()
	}
	result, began := &scan{Bytes: map[uint64]int64{}}, time.Now()
	for p := ring.Partition(0); int(p) < m.o.Partitions && len(wanted) > 0; p++ {
		if !m.isOwn(p) {
			continue
		}
		found, err := m.scanPartition(ctx, p, wanted)
		if ctx.Err() != nil {
			return
		}
		// A partition that has moved away may have been dropped during the scan. The replica reports disk errors.
		if err != nil || !m.isOwn(p) {
			continue
		}
		result.Partitions++
		for id, n := range found {
			result.Bytes[id] += n
		}
	}
	m.latest.Store(result)
	if len(wanted) > 0 {
		m.o.Logger.Debug("scanned for storage limits", "took", time.Since(began).Round(time.Millisecond).String())
	}
}

// isOwn reports whether this node is p's first live member, and can scan it without fetching it from the bucket.
func (m *Meter) isOwn(p ring.Partition) bool {
	members, live := m.o.Members(p), cluster.LiveMembers(m.o.View())
	first := slices.IndexFunc(members, func(id ring.NodeID) bool { return slices.Contains(live, id) })
	return first >= 0 && members[first] == m.o.Self && !m.o.Unloaded(p)
}

func (m *Meter) scanPartition(
	ctx context.Context, p ring.Partition, wanted map[uint64][][]byte,
) (map[uint64]int64, error) {
	found := map[uint64]int64{}
	for _, id := range slices.Sorted(maps.Keys(wanted)) {
		for _, prefix := range wanted[id] {
			for after, more := before(prefix), true; more; more = after != nil {
				began := time.Now()
				n, next, err := m.page(p, prefix, after)
				if err != nil {
					return nil, err
				}
				found[id] += n
				after = next
				if !m.pause(ctx, time.Since(began)) {
					return nil, ctx.Err()
				}
			}
		}
	}
	return found, nil
}

// pause rests for the work that was done, and reports false once ctx has ended.
func (m *Meter) pause(ctx context.Context, worked time.Duration) bool {
	m.owed += rest * worked
	if m.owed >= minRest {
		beat.Sleep(ctx, min(m.owed, interval)) // one stall of the disk must not hold the limits back for long
		m.owed = 0
	}
	return ctx.Err() == nil
}

// before returns the greatest key that is less than prefix, or nil if there is none.
func before(prefix []byte) []byte {
	if len(prefix) == 0 {
		return nil
	}
	key, last := slices.Clone(prefix), len(prefix)-1
	if key[last] == 0 {
		return key[:last]
	}
	key[last]--
	return append(key, bytes.Repeat([]byte{0xff}, record.MaxKey-len(key))...)
}

var errPageEnd = errors.New("end of the page")

// page counts the bytes of the next live keys and values under prefix. next is nil if they were the last.
func (m *Meter) page(p ring.Partition, prefix, after []byte) (stored int64, next []byte, err error) {
	era, now, seen := m.o.Era(), uint32(m.o.Wall().Unix()), 0
	err = m.o.Heads(p, after, func(key, head []byte, omitted int) error {
		ours := bytes.HasPrefix(key, prefix)
		if !ours && bytes.Compare(key, prefix) > 0 { // an internal key is longer, and can lie between after and prefix
			return errPageEnd
		}
		dead, _ := record.Dead(head, now)
		if size := record.Holds(key, head); ours && size > 0 && !dead && !record.Flushed(key, head, era) {
			stored += int64(size) + int64(omitted)
		}
		if seen++; seen < pageRecords {
			return nil
		}
		next = slices.Clone(key)
		return errPageEnd
	})
	if errors.Is(err, errPageEnd) {
		err = nil
	}
	return stored, next, err
}

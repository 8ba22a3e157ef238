package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"kai/node/internal/mutant"
	"kai/node/message"
	"kai/node/ring"
)

// purgeAtOnce bounds the records that one message is about.
const purgeAtOnce = 512

// purgeState says when a partition is to be looked through for dead records again.
type purgeState struct {
	mortals uint32    // Local.Mortals when it was last looked at
	due     time.Time // zero: none of those that were there will be
	// rests: it is large, and few were dead when it was last looked through. It is not again before that time, unless Local.Mortals has come to enough.
	rests  time.Time
	enough uint32
	age    time.Duration // PurgeAge when it was last asked
}

const (
	// purgeRest is how long a partition of purgeLarge bytes rests if less than one in purgeShare of its records was dead, and as many are not written meanwhile. Where all records
	// expire something falls due at any time, and all that a node has would be read every few minutes for it; comparisons would wait for that.
	purgeRest  = time.Hour
	purgeLarge = 1 << 20
	purgeShare = 16
)

// purge has the partition's members forget records that have been dead for long: those that all members hold, in the same
// state, or do not hold. One member that was not asked could bring an older state back. Only a partition
// whose members are all there is purged; the first member does, and a later one what it is left with. The sums of p must be known here.
func (r *Repairer) purge(ctx context.Context, p ring.Partition, c ring.Configuration, diverged int) error {
	if r.o.PurgeAge == nil {
		return nil
	}
	st := &r.purges[p]
	was := st.age
	st.age = r.o.PurgeAge()
	enough := func() time.Duration {
		if diverged > 0 || c.Members[0] != r.o.Self {
			return 2 * r.o.PurgeAge()
		}
		return r.o.PurgeAge()
	}
	age := enough()
	if age <= 0 {
		return nil
	}
	full := r.o.Full != nil && r.o.Full()
	// With snapshots PurgeAge grows until there is a new one, and is negative before the first. What has died before that may be forgotten now, and due would be as
	// far off as the old one was old.
	newer := was < 0 && r.o.Local.Mortals(p) != 0 || st.age < was && !st.due.IsZero()
	if full && (newer || !st.rests.IsZero()) {
		st.rests, st.due = time.Time{}, time.Now()
	}
	if m := r.o.Local.Mortals(p); m != st.mortals {
		// Not at once: what was counted may not be on the disk yet, where it is looked for.
		due := time.Now().Add(age)
		if due.Before(st.rests) && int32(m-st.enough) < 0 {
			due = st.rests
		}
		if st.due.IsZero() || due.Before(st.due) {
			st.due = due
		}
		st.mortals = m
	}
	if st.due.IsZero() || time.Now().Before(st.due) {
		return nil
	}
	again := time.Duration(-1)
	soon := func(d time.Duration) {
		if again < 0 || d < again {
			again = d
		}
	}
	records, found, bytes := 0, 0, int64(0)
	for after, more := []byte(nil), true; more && ctx.Err() == nil; {
		began := time.Now()
		dead, err := r.o.Local.Dead(p, after, age, purgeAtOnce)
		if err != nil {
			return fmt.Errorf("cannot list tombstones: %w", err)
		}
		records, found, bytes = records+dead.Records, found+dead.Count, bytes+dead.Bytes
		if len(dead.Items) > 0 {
			all, err := r.purgeItems(p, c, dead)
			if err != nil {
				st.due = began.Add(age)
				return err
			}
			if !all { // not at once: the members have to come together first
				soon(age)
			}
		}
		if dead.Due >= 0 {
			soon(dead.Due)
		}
		if after, more = dead.After, dead.More; more {
			r.rest(ctx, time.Since(began))
			age = max(age, enough()) // it grows while pages go by: what has died since a snapshot's cut must never be old enough
		}
	}
	least := age / 4 // not for each record that falls due: some together
	if st.rests = (time.Time{}); bytes >= purgeLarge && found < records/purgeShare && !full {
		least = max(least, purgeRest)
		st.rests, st.enough = time.Now().Add(least), st.mortals+uint32(records/purgeShare)
	}
	if st.due = (time.Time{}); again >= 0 {
		st.due = time.Now().Add(max(again, least))
	}
	return nil
}

// rest comes between two pages of a purge. It is a third of that between partitions: where there is more than a page,
// clients delete faster than others purge, and what is not purged is read, kept and copied.
func (r *Repairer) rest(ctx context.Context, worked time.Duration) {
	began := time.Now()
	sleep(ctx, min(time.Duration(r.o.Rest+2)/3*worked, maxRest))
	r.rested += time.Since(began)
}

// purgeItems asks all members to confirm dead records, and then to forget those that all did; all: that was
// every one.
func (r *Repairer) purgeItems(p ring.Partition, c ring.Configuration, dead message.Dead) (all bool, err error) {
	items := dead.Items
	q := message.Request{Kind: message.Purge, Digest: true, Partition: p, Epoch: c.Epoch, Ballot: dead.Fence, Items: items}
	count := 0
	for rest := items; len(rest) > 0; count++ {
		_, _, next, ok := message.NextDead(rest)
		if !ok {
			return false, fmt.Errorf("corrupt tombstone list")
		}
		rest = next
	}
	votes := make([]int, count)
	need := len(c.Members)
	if mutant.Disables(r.o.Without, RulePurgeAll) {
		need = need/2 + 1
	}
	for _, reply := range r.askAll(c.Members, q) {
		if reply.Status != message.OK || len(reply.Items) != count {
			if need == len(c.Members) {
				return false, fmt.Errorf("tombstones not confirmed: %s", reply.Status)
			}
			continue
		}
		for i, yes := range reply.Items {
			votes[i] += int(yes)
		}
	}
	var confirmed []byte
	n := 0
	for i, rest := 0, items; len(rest) > 0; i++ {
		key, b, next, _ := message.NextDead(rest)
		if rest = next; votes[i] >= need {
			confirmed = message.AppendDead(confirmed, key, b)
			n++
		}
	}
	if n == 0 {
		return false, nil
	}
	q.Digest, q.Items = false, confirmed
	all = n == count
	for i, reply := range r.askAll(c.Members, q) {
		if reply.Status != message.OK || slices.Contains(reply.Items, 0) {
			all = false
		}
		if c.Members[i] == r.o.Self && reply.Status == message.OK {
			r.counters.Purged.Add(uint64(n))
		}
	}
	return all, nil
}

// askAll asks nodes side by side, and waits for all of them.
func (r *Repairer) askAll(ids []ring.NodeID, q message.Request) []message.Reply {
	q.Timeout = r.o.Timeout
	waits := make([]answer, len(ids))
	for i, id := range ids {
		waits[i] = make(chan message.Reply, 1)
		peer := r.o.Peer(id)
		peer.Send(&message.Call{Request: q, Completion: waits[i]})
		peer.Flush()
	}
	replies := make([]message.Reply, len(ids))
	for i, w := range waits {
		replies[i] = <-w
	}
	return replies
}

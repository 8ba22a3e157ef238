package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// purges is what a replica knows of the dead records of its partitions.
type purges struct {
	// fences has, by partition, the ballot up to which dead records may have been purged: nothing at or
	// below it is accepted, and a key that is not there counts as one whose lineage was cut off there.
	fences []atomic.Pointer[record.Ballot]
	// late is, by partition, the time before which any record may have arrived without a trace in arrivals, in Unix
	// nanoseconds.
	late     []atomic.Int64
	arrivals *arrivals
	// raising is a lock that whoever waits for the disk may hold.
	raising chan struct{}
}

func newPurges(partitions int) purges {
	return purges{
		fences: make([]atomic.Pointer[record.Ballot], partitions), late: make([]atomic.Int64, partitions),
		arrivals: newArrivals(partitions), raising: make(chan struct{}, 1),
	}
}

// PurgeFenceName is the Journal name of a partition's purge fence.
func PurgeFenceName(p ring.Partition) string { return fmt.Sprintf("purge/%d", p) }

func (r *Replica) loadPurgeFence(meta func(name string) ([]byte, error), p ring.Partition) error {
	f, err := StoredPurgeFence(meta, p)
	if !f.IsZero() {
		r.purges.fences[p].Store(&f)
		r.raiseFloor(p, f)
	}
	return err
}

// PurgeFence is the ballot up to which dead records of p may have been purged; zero for none.
func (r *Replica) PurgeFence(p ring.Partition) record.Ballot {
	if f := r.purges.fences[p].Load(); f != nil {
		return *f
	}
	return record.Ballot{}
}

// raisePurgeFence puts the purge fence of p at f at least, epoch and stamp each for itself. It returns
// when that is durable.
func (r *Replica) raisePurgeFence(p ring.Partition, f record.Ballot) error {
	r.purges.raising <- struct{}{}
	defer func() { <-r.purges.raising }()
	old := r.PurgeFence(p)
	f = record.Ballot{Epoch: max(f.Epoch, old.Epoch), Stamp: max(f.Stamp, old.Stamp)}
	if f == old {
		return nil // in force, and so durable: who raised it held the lock until then
	}
	r.purges.fences[p].Store(&f)
	r.raiseFloor(p, f)
	durable := make(chan error, 1)
	value := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, f.Epoch), uint64(f.Stamp))
	r.opts.Journal.PutMeta(PurgeFenceName(p), value, committed(func(err error) { durable <- err }))
	err := <-durable
	if err != nil {
		r.purges.fences[p].Store(&old)
	}
	return err
}

// unborn appends, for a key of p that is not there, the state that a coordinator must start from: nobody can tell
// any more which mutations up to the purge fence were part of it.
func (r *Replica) unborn(dst []byte, p ring.Partition, key []byte) []byte {
	f := r.PurgeFence(p)
	if f.IsZero() {
		return nil
	}
	return record.Append(dst, key, &record.Record{Floor: f.Stamp})
}

// purge answers a Purge: for each dead record of its items, one byte. With field.ConfirmOnly it confirms: 1 says that
// this replica holds exactly that state, and it is dead here, too, or that it holds nothing; and that nothing
// older can come to it any more, by the fence. Without, which is for states that all members confirmed, it
// forgets those that it still holds: 1 says that it holds nothing now.
func (r *Replica) purge(call *message.Call, patient bool) {
	f := field.PurgeFence(&call.Request)
	conf := r.opts.Configurations.Configuration(call.Partition)
	switch {
	case conf.Epoch != call.Epoch || len(conf.Next) > 0:
		call.Reply.Status = message.NotReplica
	case f.Epoch > call.Epoch || r.tooFarAhead(call, f):
		call.Reply.Status = message.Invalid
	case r.Unloaded(call.Partition): // the origin's record would reappear
		call.Reply.Status = message.Busy
	case !patient:
		r.aside(call)
		return
	default:
		r.purgeItems(call, f)
		return
	}
	call.Completion.Done(call)
}

func (r *Replica) purgeItems(call *message.Call, f record.Ballot) {
	if field.ConfirmOnly.In(&call.Request) {
		if err := r.raisePurgeFence(call.Partition, f); err != nil {
			r.refuse(call, err)
			call.Completion.Done(call)
			return
		}
	}
	fence := r.PurgeFence(call.Partition)
	w := &purging{}
	var snapshot coverage
	if field.ConfirmOnly.In(&call.Request) {
		snapshot = r.coverageOf(call.Partition)
	}
	answers := call.Room[:0]
	for rest := call.Request.Items; len(rest) > 0; {
		key, b, next, ok := message.NextDead(rest)
		if !ok || fence.Less(b) {
			call.Reply.Status = message.Invalid
			break
		}
		rest = next
		if snapshot.none {
			answers = append(answers, 0)
			continue
		}
		answers = append(answers, r.purgeOne(call, w, key, b, fence, snapshot))
	}
	w.wait.Wait()
	if err := w.err; err != nil {
		r.refuse(call, err)
	}
	if call.Reply.Status == message.OK {
		call.Reply.Items, call.Room = answers, answers
	}
	call.Completion.Done(call)
}

// purgeOne confirms, or forgets, one key's state at b.
func (r *Replica) purgeOne(call *message.Call, w *purging, key []byte, b, fence record.Ballot, snapshot coverage) byte {
	p, hash := call.Partition, ring.Hash(key)
	st, l := r.stripe(hash), &r.leaves(p)[message.Leaf(hash)]
	// The disk works without the stripe's lock. What it returns is current if no write of the leaf has ended since.
	st.mu.Lock()
	sum := l.sum
	st.mu.Unlock()
	head, omitted, found, err := r.loadHead(p, hash, key, w.head[:0])
	st.mu.Lock()
	if s := r.serve(p, call.Epoch, len(key)); s != message.OK || st.pending(hash) != nil {
		st.mu.Unlock()
		return 0
	}
	if !l.known || l.sum != sum {
		head, omitted, found, err = r.loadHead(p, hash, key, head[:0])
	}
	w.head = head
	var answer byte
	switch {
	case err != nil:
	case !found:
		answer = 1
	case record.PeekBallot(head) != b:
	case field.ConfirmOnly.In(&call.Request):
		dead, _ := record.Dead(head, r.expiredBy())
		if dead && record.PeekVersion(head) <= fence.Stamp && snapshot.covers(head) {
			answer = 1
		}
	default:
		one := &message.Call{Request: message.Request{Kind: message.Purge, Partition: p, Epoch: call.Epoch, Hash: hash, Key: key}, Completion: w}
		one.Reply.Status = message.OK
		w.wait.Add(1)
		answered := r.stage(st, one, record.Ballot{}, state{b, headHolds(key, head, omitted)}, true)
		st.mu.Unlock()
		if answered != nil {
			answered.finish()
		}
		return 1
	}
	st.mu.Unlock()
	return answer
}

// loadHead reads a record of a loaded partition, without a value that lies in a blob file.
func (r *Replica) loadHead(
	p ring.Partition, hash uint64, key, dst []byte,
) (head []byte, omitted int, found bool, err error) {
	r.countDiskRead(p, hash, key)
	return r.storage.GetHead(dst, p, hash, key)
}

// expiredBy returns the latest expiry time that has passed for every coordinator. A purge cannot be undone, so both of
// the node's times must have reached it.
func (r *Replica) expiredBy() uint32 {
	return uint32(max(0, min(r.opts.Wall().Unix(), r.opts.Clock().Unix())-int64(MaxLead/time.Second)))
}

// purging waits for the records that a message has forgotten.
type purging struct {
	head []byte // a buffer for purgeOne
	wait sync.WaitGroup
	mu   sync.Mutex
	err  error
}

// errNotPurged: the store has refused some. If it had failed, whoever was told so has ended this node's vote.
var errNotPurged = errors.New("replica: not purged")

// Done implements message.Completion.
func (w *purging) Done(call *message.Call) {
	if call.Reply.Status != message.OK {
		w.mu.Lock()
		w.err = errNotPurged
		w.mu.Unlock()
	}
	w.wait.Done()
}

// Mortals changes when a record of p is written that is dead, or expires some day. Once the sums of p are known it is 0 only if p holds
// none of those.
func (r *Replica) Mortals(p ring.Partition) uint32 { return r.parts[p].mortals.Load() }

// MortalBytes counts the bytes of the records that were written to p, and are dead or expire some day.
func (r *Replica) MortalBytes(p ring.Partition) int64 { return r.parts[p].mortalBytes.Load() }

// Born counts the keys that were new to this replica, and came with an expiry or as a tombstone. Each needs a purge.
func (r *Replica) Born() (keys, bytes int64) { return r.born.records.Load(), r.born.bytes.Load() }

// Dead lists records of p behind the key after that have been dead for age, at most limit of them, for a
// Purge. It reads the disk.
func (r *Replica) Dead(p ring.Partition, after []byte, age time.Duration, limit int) (message.Dead, error) {
	dead := message.Dead{Due: -1}
	if r.Unloaded(p) {
		return dead, errNotLoaded
	}
	now, expiredBy := r.opts.Wall(), r.expiredBy()
	err := r.storage.ScanHeads(p, after, func(key, enc []byte, omitted int) error {
		size := int64(len(key) + len(enc) + omitted)
		dead.Records++
		dead.Bytes += size
		b, version := record.PeekBallot(enc), record.PeekVersion(enc)
		is, expires := record.Dead(enc, expiredBy)
		if !is && expires == 0 {
			return nil
		}
		since := writtenAt(enc).Time()
		if expires != 0 {
			if at := time.Unix(int64(expires), 0).Add(MaxLead); at.After(since) {
				since = at
			}
		}
		if wait := since.Add(age).Sub(now); wait > 0 {
			if dead.Due < 0 || wait < dead.Due {
				dead.Due = wait
			}
			dead.Later++
			dead.LastDue = max(dead.LastDue, wait)
			dead.LaterBytes.Add(wait, size)
			return nil
		}
		if dead.Count == limit {
			dead.More = true
			return errPageFull
		}
		dead.Count++
		dead.DueBytes += size
		dead.After = append(dead.After[:0], key...)
		dead.Items = message.AppendDead(dead.Items, key, b)
		dead.Fence = record.Ballot{Epoch: max(dead.Fence.Epoch, b.Epoch), Stamp: max(dead.Fence.Stamp, b.Stamp+1, version)}
		return nil
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return dead, err
}

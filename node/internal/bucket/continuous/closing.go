package continuous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

// Closing describes the last round of a cluster that hibernates.
type Closing struct {
	// Number is that of the hibernation.
	Number uint32
	// Suspended are the nodes that have promised to accept nothing until it ends. Only they are read.
	Suspended map[ring.NodeID]bool
	// Own reports whether a partition is this node's to upload. It uploads the others too if they stall for StepIn.
	Own    func(partition int) bool
	StepIn time.Duration
	// Base names the cluster's newest usable snapshot. It is empty if there is none.
	Base string
	// Loading is true if this node has yet to load some of the snapshot that the cluster started from. No final
	// snapshot can then replace a missing pack, so the tail is recorded despite one. Otherwise it is not, because empty
	// nodes might take it over before the snapshot is complete.
	Loading bool
	// Era returns an era that reflects every acknowledged flush_all, asking the members of p.
	Era func(p ring.Partition) (uint32, error)
	// Record enters the tail in the bucket's record of the hibernation.
	Record func(ctx context.Context, tail string) error
}

// closingLook is the pause between two looks for the other nodes' objects, or for their proof.
const closingLook = 50 * time.Millisecond

// Close uploads the changes that the log lacks, and returns once this node or another has proven that the log holds
// every acknowledged write, and has recorded its tail. base is the snapshot that this node has checked.
// It ends Run for good, without waiting for its round, whose reads may hang until they time out. After an error it may
// be called again, but not concurrently.
//
// The upload does not depend on the proof, because a recovery needs it most when there is no tail. The error is
// backup.ErrDamaged if what the log extends is. A tail may have been recorded all the same; see Closing.Loading.
func (l *Log) Close(ctx context.Context, c Closing) (base string, err error) {
	l.stop()
	if err := l.closeLock.Acquire(ctx, 1); err != nil {
		return "", err
	}
	defer l.closeLock.Release(1)
	b, err := l.o.Bucket(ctx)
	if err != nil {
		return "", err
	}
	k := &closer{Log: l, Closing: c, bucket: b.Unlimited()}
	l.closer = k
	began, unpin := time.Now(), func() {}
	defer func() { unpin() }()
	opened := make(chan error, 1)
	var group errgroup.Group
	group.Go(func() error {
		cut := l.base()
		if cut.IsZero() { // Run has yet to find the origin
			if err := <-opened; k.base == nil {
				return err
			}
			cut = k.base.Cut
		}
		return k.upload(ctx, cut, func(p int) bool { return c.Own(p) && l.closed[p] != c.Number })
	})
	unusable := k.openBase(ctx)
	if opened <- unusable; unusable == nil {
		group.Go(func() error { return k.readFlush(ctx) })
		group.Go(func() error {
			release, err := backup.Pin(ctx, k.bucket, k.base, "hibernation-"+string(l.o.Self))
			if err != nil {
				return err
			}
			unpin = release
			return k.checkStart(ctx)
		})
	}
	if err := cmp.Or(group.Wait(), unusable); err != nil {
		return "", err
	}
	if err := k.proveOrFollow(ctx, time.Now().Add(max(c.StepIn, time.Since(began)))); err != nil {
		return "", err
	}
	return k.base.Snapshot, k.damage
}

// closer is one call of Close.
type closer struct {
	*Log
	Closing
	bucket *backup.Bucket

	// This generation's log extends base, and earlier unless that is nil.
	base    *backup.Manifest
	earlier *source.Tail
	damage  error // of base, if the tail is recorded despite it

	era     uint32
	pending record.Cutoff // zero unless a delayed flush has yet to run

	announced time.Time // when this node last told the others that it is proving
}

func (k *closer) openBase(ctx context.Context) (err error) {
	start := cmp.Or(k.Base, k.o.Origin)
	if start == "" {
		return errors.New("the cluster has no snapshot for its log to extend")
	}
	if k.base, err = backup.Open(ctx, k.bucket, backup.BaseOf(start)); err != nil {
		return err
	}
	if slices.ContainsFunc(k.base.Entries, func(e backup.Entry) bool { return e.Unavailable != "" }) {
		return fmt.Errorf("snapshot %s lacks partitions", k.base.Snapshot)
	}
	k.earlier, err = source.OpenCompacted(ctx, k.bucket, start)
	return err
}

// checkStart checks that the bucket still has what the log extends.
func (k *closer) checkStart(ctx context.Context) error {
	if k.earlier != nil {
		if err := k.earlier.CheckPresent(ctx, k.bucket); err != nil {
			return err
		}
	}
	err := backup.CheckResumable(ctx, k.bucket, k.base.Snapshot)
	if k.Loading && errors.Is(err, backup.ErrDamaged) {
		k.damage, err = err, nil
	}
	return err
}

func (k *closer) newRound(cut time.Time) *round {
	r := k.Log.newRound(cut)
	r.closing = &k.Closing
	return r
}

// upload runs a closing round. It sends no receipts, so the journals still serve another attempt or a resume on disks.
// A partition that fails does not keep the others from being uploaded.
func (k *closer) upload(ctx context.Context, cut time.Time, want func(int) bool) (failed error) {
	r := k.newRound(cut)
	var all, done []*duty
	for p := range k.o.Partitions {
		if want(p) {
			all = append(all, r.newDuty(ring.Partition(p)))
		}
	}
	for duties := range slices.Chunk(all, groupPartitions) {
		if r.collect(ctx, duties); r.failed != nil || ctx.Err() != nil {
			return cmp.Or(r.failed, ctx.Err())
		}
		for _, d := range duties {
			switch {
			case d.err == nil:
				done = append(done, d)
			case failed != nil:
			case errors.Is(d.err, errNeedsScan):
				failed = fmt.Errorf("the journals of partition %d have a gap after a restart, a move or an overflow",
					d.p)
			default:
				failed = fmt.Errorf("partition %d: %w", d.p, d.err)
			}
		}
	}
	if len(done) == 0 {
		return failed
	}
	header := backup.LogHeader{Watermarks: r.watermarks(done), Parts: r.parts, Closes: k.Number}
	if err := r.upload(ctx, header); err != nil {
		return err
	}
	for _, d := range done {
		k.closed[int(d.p)] = k.Number
	}
	return failed
}

// prove records the tail, unless the log has a gap or another node takes over. At stepIn, it uploads the partitions
// that are still open.
func (k *closer) prove(ctx context.Context, stepIn time.Time) error {
	c := &chain{Log: k.Log, bucket: k.bucket, cut: k.base.Cut, number: k.Number, known: map[string]*object{}}
	first := c.cut.Add(-backup.LogOverlap)
	// Closing rounds that the first listing misses have recent names. If an older object arrives late, the proof fails.
	recent := later(first, k.o.Wall().Add(-backup.LogOverlap))
	if err := c.read(ctx, first, k.claim); err != nil {
		return err
	}
	if err := k.awaitOthers(ctx, c, recent, stepIn); err != nil {
		return err
	}
	name, err := k.putTail(ctx, c)
	if err != nil {
		return err
	}
	return k.Record(ctx, name)
}

// awaitOthers returns once every partition has a closing watermark.
func (k *closer) awaitOthers(ctx context.Context, c *chain, recent, stepIn time.Time) error {
	for steppedIn := false; ; {
		_ = k.claim() // the rest is too short to leave it to another node
		closed := c.closed()
		switch open := slices.Index(closed, false); {
		case open < 0:
			return nil
		case steppedIn:
			return fmt.Errorf("the last objects of partition %d are missing or damaged", open)
		case !time.Now().Before(stepIn):
			if err := k.upload(ctx, k.base.Cut, func(p int) bool { return !closed[p] }); err != nil {
				return err
			}
			steppedIn = true
		case !beat.Sleep(ctx, closingLook):
			return ctx.Err()
		}
		if err := c.read(ctx, recent, ctx.Err); err != nil {
			return err
		}
	}
}

// readFlush finds the latest era and the pending flush. A flush takes effect only after the register has it.
func (k *closer) readFlush(ctx context.Context) (err error) {
	key, r := record.CutoffKey(), k.newRound(k.base.Cut)
	d := r.newDuty(ring.PartitionOf(ring.Hash(key), k.o.Partitions))
	states, err := r.merged(ctx, d, [][]byte{key})
	if err != nil {
		return fmt.Errorf("cannot read the flush register: %w", err)
	}
	var register record.Record
	if states[0] != nil {
		record.View(states[0], &register)
	}
	cutoff := record.ParseCutoff(register.Value)
	if k.era, err = k.Era(d.p); err != nil {
		return err
	}
	if k.era = max(k.era, cutoff.Era); cutoff.Delay > 0 && (cutoff.Next > k.era || cutoff.Next == 0) {
		k.pending = cutoff
	}
	return nil
}

func (k *closer) putTail(ctx context.Context, c *chain) (name string, err error) {
	objects, err := c.objects()
	if err != nil {
		return "", err
	}
	t := backup.Tail{Cluster: k.base.Cluster, Cut: k.o.Wall().UTC()}
	if k.earlier != nil {
		t.Logs = k.earlier.Logs
	}
	if len(objects) > 0 || k.era != 0 {
		t.Logs = append(t.Logs, backup.TailLog{Cluster: k.o.Cluster, Era: k.era, Objects: objects})
	}
	if k.pending.Delay > 0 {
		t.Flush = string(k.pending.Encode())
	}
	return backup.PutTail(ctx, k.bucket, k.base.Snapshot, string(k.o.Self), t)
}

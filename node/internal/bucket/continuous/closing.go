package continuous

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/backup"
	"kai/node/internal/bucket/tail"
	"kai/node/internal/data/cluster"
	"kai/node/record"
	"kai/node/ring"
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
	// Era returns an era that reflects every acknowledged flush_all, asking the members of p.
	Era func(p ring.Partition) (uint32, error)
	// Record enters the tail in the bucket's record of the hibernation.
	Record func(ctx context.Context, tail string) error
}

// closingLook is the pause between two looks for the other nodes' objects.
const closingLook = 50 * time.Millisecond

// Close uploads the changes that the log lacks, proves that it holds every acknowledged write, and records its tail.
// It ends Run for good. After an error it may be called again, but not concurrently.
func (l *Log) Close(ctx context.Context, c Closing) error {
	l.stop()
	select {
	case l.running <- struct{}{}:
		defer func() { <-l.running }()
	case <-ctx.Done():
		return ctx.Err()
	}
	b, err := l.o.Bucket(ctx)
	if err != nil {
		return err
	}
	k := &closer{Log: l, Closing: c, bucket: b.Unlimited()}
	if err := k.openBase(ctx); err != nil {
		return err
	}
	began, unpin := time.Now(), func() {}
	defer func() { unpin() }()
	group, working := errgroup.WithContext(ctx)
	group.Go(func() error { return k.upload(working, c.Own) })
	group.Go(func() error { return k.chain.refresh(working) })
	group.Go(func() error { return k.readFlush(working) })
	group.Go(func() error {
		release, err := backup.Pin(working, k.bucket, k.base, "hibernation-"+string(l.o.Self))
		if err != nil {
			return err
		}
		unpin = release
		return backup.CheckResumable(working, k.bucket, k.start)
	})
	if err := group.Wait(); err != nil {
		return err
	}
	if err := k.awaitOthers(ctx, max(c.StepIn, time.Since(began))); err != nil {
		return err
	}
	name, err := k.putTail(ctx)
	if err != nil {
		return err
	}
	return c.Record(ctx, name)
}

// closer is one call of Close.
type closer struct {
	*Log
	Closing
	bucket *backup.Bucket

	// start names what this generation's log extends: base, and earlier unless that is nil.
	start   string
	base    *backup.Manifest
	earlier *tail.Tail
	chain   *chain

	era     uint32
	pending record.Cutoff // zero unless a delayed flush has yet to run
}

func (k *closer) openBase(ctx context.Context) (err error) {
	if k.start = k.Base; k.start == "" {
		k.start = k.o.Origin
	}
	if k.start == "" {
		return errors.New("the cluster has no snapshot for its log to extend")
	}
	if k.base, err = backup.Open(ctx, k.bucket, backup.BaseOf(k.start)); err != nil {
		return err
	}
	k.chain = &chain{Log: k.Log, bucket: k.bucket, cut: k.base.Cut, number: k.Number}
	if slices.ContainsFunc(k.base.Entries, func(e backup.Entry) bool { return e.Unavailable != "" }) {
		return fmt.Errorf("snapshot %s lacks partitions", k.base.Snapshot)
	}
	k.earlier, err = tail.Open(ctx, k.bucket, k.start)
	return err
}

func (k *closer) newRound() *round {
	r := k.Log.newRound(k.base.Cut)
	r.closing = &k.Closing
	return r
}

// upload runs a closing round. It sends no receipts, so the journals still serve another attempt or a resume on disks.
func (k *closer) upload(ctx context.Context, want func(int) bool) error {
	r := k.newRound()
	var all []*duty
	for p := range k.o.Partitions {
		if want(p) {
			all = append(all, r.newDuty(ring.Partition(p)))
		}
	}
	for duties := range slices.Chunk(all, groupPartitions) {
		r.collect(ctx, duties)
		for _, d := range duties {
			if errors.Is(d.err, errNeedsScan) {
				return fmt.Errorf("the journals of partition %d have a gap after a restart, a move or an overflow", d.p)
			} else if d.err != nil {
				return errors.Join(fmt.Errorf("partition %d: %w", d.p, d.err), r.failed)
			}
		}
	}
	if len(all) == 0 {
		return nil
	}
	return r.upload(ctx, backup.LogHeader{Watermarks: r.watermarks(all), Parts: r.parts, Closes: k.Number})
}

// awaitOthers returns once every partition has a closing watermark.
func (k *closer) awaitOthers(ctx context.Context, patience time.Duration) error {
	for since, steppedIn := time.Now(), false; ; {
		if err := k.chain.refresh(ctx); err != nil {
			return err
		}
		closed := k.chain.closed()
		switch open := slices.Index(closed, false); {
		case open < 0 || k.without(RuleClosed):
			return nil
		case steppedIn:
			return fmt.Errorf("the last objects of partition %d are missing or damaged", open)
		case time.Since(since) >= patience:
			if err := k.upload(ctx, func(p int) bool { return !closed[p] }); err != nil {
				return err
			}
			steppedIn = true
		case !cluster.Sleep(ctx, closingLook):
			return ctx.Err()
		}
	}
}

// readFlush finds the latest era and the pending flush. A flush takes effect only after the register has it.
func (k *closer) readFlush(ctx context.Context) (err error) {
	key, r := record.CutoffKey(), k.newRound()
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

func (k *closer) putTail(ctx context.Context) (name string, err error) {
	objects, err := k.chain.objects()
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

package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/record"
)

const (
	// fillBatchBytes is how many bytes of records outside base files share one wait for the disk.
	fillBatchBytes = 1 << 20
	// fillPause is how long a load yields to a busy store or to a write of the same key, up to fillTries times.
	fillPause = 5 * time.Millisecond
	fillTries = 2000
)

// filling implements basefile.Sink. It copies the origin below the local records. That changes no state that a request
// could see, so the partition is served throughout, and neither the sums nor Options.Stored hear of it.
type filling struct {
	r      *Replica
	p      ring.Partition
	writer *basefile.Writer // nil if all records are put one by one
	// top is the highest ballot whose stamp is not beyond limit, and ticks is the latest stamp of all.
	top          record.Ballot
	ticks, limit uint64

	batch      []original
	batchBytes int
}

type original struct{ key, enc []byte }

// Fill returns a sink for the origin's records of p, which have about so many bytes. It takes records of any size.
// There must be at most one for a partition at a time. After Defer, attaching it ends Unloaded. Without Defer, it must
// be attached before the replica answers any message, because it does not update the sums.
func (r *Replica) Fill(ctx context.Context, p ring.Partition, bytes int) basefile.Sink {
	f := &filling{r: r, p: p, limit: record.Ticks(r.opts.Wall().Add(MaxLead))}
	if (r.deferred.Load() == nil || r.Unloaded(p)) && !r.parts[p].noFiles.Load() {
		f.writer = r.storage.Receive(ctx, p, bytes)
	}
	if f.writer != nil {
		f.writer.Expected = bytes
	}
	return f
}

// whileOpen calls store unless the partition's load has ended.
func (f *filling) whileOpen(store func() error) error {
	if f.r.deferred.Load() == nil {
		return store()
	}
	return f.r.whileUnloaded(f.p, store)
}

// wrote returns the writer's error, and notes it for the next try.
func (f *filling) wrote(err error) error {
	if err != nil && !f.r.opts.Refused(err) {
		f.r.parts[f.p].noFiles.Store(true)
	}
	return err
}

// Add implements basefile.Sink.
func (f *filling) Add(key, enc []byte) (bool, error) {
	f.note(key, record.PeekBallot(enc))
	if f.writer != nil && f.writer.Takes(len(enc)) {
		return true, f.wrote(f.writer.Add(key, enc))
	}
	f.batch = append(f.batch, original{slices.Clone(key), slices.Clone(enc)})
	if f.batchBytes += len(key) + len(enc); f.batchBytes < fillBatchBytes {
		return true, nil
	}
	err := f.whileOpen(f.storeBatch)
	f.batch, f.batchBytes = nil, 0
	return true, err
}

// note accounts for a record's ballot. One from a clock that was ahead is promised for its key alone: as the floor, it
// would move the stamps of the whole partition into the future.
func (f *filling) note(key []byte, b record.Ballot) {
	f.ticks = max(f.ticks, b.Stamp.Ticks())
	if b.Stamp.Ticks() > f.limit {
		hash := ring.Hash(key)
		st := f.r.stripe(hash)
		st.mu.Lock()
		f.r.promise(f.p, hash, b)
		st.mu.Unlock()
	} else if f.top.Less(b) {
		f.top = b
	}
}

// Attach implements basefile.Sink.
func (f *filling) Attach() (err error) {
	var files *basefile.Set
	if f.writer != nil {
		if files, err = f.writer.Finish(); f.wrote(err) != nil {
			return err
		}
	}
	return f.whileOpen(func() error {
		err := f.storeBatch()
		if err == nil && files != nil {
			err = f.r.storage.Attach(f.p, files)
		}
		if err != nil || !f.r.Unloaded(f.p) {
			return err
		}
		return f.r.endLoad(f.p)
	})
}

// Close implements basefile.Sink.
func (f *filling) Close() {
	if f.writer != nil {
		f.writer.Close()
	}
}

// storeBatch covers all records so far by the fence and the promises, and makes the batch durable.
func (f *filling) storeBatch() (err error) {
	f.r.raiseFloor(f.p, f.top)
	for range fillTries {
		if err = errNotAttached; f.r.coverStamp(f.p, f.ticks) {
			err = f.putBatch()
		}
		if err == nil || f.r.opts.NoRoom(err) || !errors.Is(err, errNotAttached) && !f.r.opts.Refused(err) {
			break
		}
		time.Sleep(fillPause)
	}
	return err
}

// putBatch stores the records whose keys have no local state, and leaves those in the batch that it could not.
func (f *filling) putBatch() (err error) {
	results := make([]chan error, len(f.batch))
	for i, o := range f.batch {
		results[i] = make(chan error, 1)
		f.putIfAbsent(o, func(err error) { results[i] <- err })
	}
	var left []original
	for i, o := range f.batch {
		if failure := <-results[i]; failure != nil {
			left, err = append(left, o), failure
		}
	}
	f.batch = left
	return err
}

// putIfAbsent stages a record under its stripe's lock, so every later write of the key follows it in the log.
func (f *filling) putIfAbsent(o original, done committed) {
	r, hash := f.r, ring.Hash(o.key)
	_, _, _, _ = r.loadLocal(f.p, hash, o.key, nil, true) // into memory; an error recurs below
	st := r.stripe(hash)
	st.mu.Lock()
	defer st.mu.Unlock()
	_, found, _, err := r.loadLocal(f.p, hash, o.key, nil, true)
	switch {
	case !found && err == nil && st.pending(hash) == nil:
		r.storage.Put(f.p, hash, o.key, o.enc, done)
	case found, isCorrupt(err): // a damaged record is a local state too, and repair replaces it
		done(nil)
	case err != nil:
		done(err)
	default: // the staged write may yet be refused
		done(errNotAttached)
	}
}

package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"kai/node/internal/basefile"
	"kai/node/record"
	"kai/node/ring"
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
	top    record.Ballot

	batch      []original
	batchBytes int
}

type original struct{ key, enc []byte }

// Fill returns a sink for the origin's records of p, which have about so many bytes. It takes records of any size.
// Attaching it ends Unloaded. There must be at most one for a partition at a time.
func (r *Replica) Fill(ctx context.Context, p ring.Partition, bytes int) basefile.Sink {
	f := &filling{r: r, p: p}
	if r.Unloaded(p) && !r.deferred.Load().loads[p].noFiles.Load() {
		f.writer = r.opts.Storage.(baseStorage).Receive(ctx, p, bytes)
	}
	return f
}

// wrote returns the writer's error, and notes it for the next try.
func (f *filling) wrote(err error) error {
	if err != nil && !f.r.opts.Refused(err) {
		f.r.deferred.Load().loads[f.p].noFiles.Store(true)
	}
	return err
}

// Add implements basefile.Sink.
func (f *filling) Add(key, enc []byte) (bool, error) {
	if b := record.PeekBallot(enc); f.top.Less(b) {
		f.top = b
	}
	if f.writer != nil && f.writer.Takes(len(enc)) {
		return true, f.wrote(f.writer.Add(key, enc))
	}
	f.batch = append(f.batch, original{slices.Clone(key), slices.Clone(enc)})
	if f.batchBytes += len(key) + len(enc); f.batchBytes < fillBatchBytes {
		return true, nil
	}
	err := f.r.whileUnloaded(f.p, f.storeBatch)
	f.batch, f.batchBytes = nil, 0
	return true, err
}

// Attach implements basefile.Sink.
func (f *filling) Attach() (err error) {
	var files *basefile.Set
	if f.writer != nil {
		if files, err = f.writer.Finish(); f.wrote(err) != nil {
			return err
		}
	}
	return f.r.whileUnloaded(f.p, func() error {
		err := f.storeBatch()
		if err == nil && files != nil {
			err = f.r.opts.Storage.(baseStorage).Attach(f.p, files)
		}
		if err != nil {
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
		if err = errNotAttached; f.r.coverStamp(f.p, f.top.Stamp.Ticks()) {
			err = f.putBatch()
		}
		full := f.r.opts.NoRoom != nil && f.r.opts.NoRoom(err)
		if err == nil || full || !errors.Is(err, errNotAttached) && !f.r.opts.Refused(err) {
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
		r.opts.Storage.Put(f.p, hash, o.key, o.enc, done)
	case found, isCorrupt(err): // a damaged record is a local state too, and repair replaces it
		done(nil)
	case err != nil:
		done(err)
	default: // the staged write may yet be refused
		done(errNotAttached)
	}
}

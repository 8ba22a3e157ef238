package sim

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/damage"
	"kai/node/internal/storage/store"
)

// This file has the methods of volume that concern whole partitions.

// dropAtOnce is so few records that a partition takes several calls of Drop.
const dropAtOnce = 2

// Receive returns a real writer of base files. The volume reads them when they are attached, and keeps none.
func (v *volume) Receive(_ context.Context, p ring.Partition, bytes int) *basefile.Writer {
	admit := func(int64) error {
		if v.mood.full.Load() {
			return store.ErrFull
		}
		return v.Failure()
	}
	if bytes == 0 || admit(0) != nil {
		return nil
	}
	return basefile.New(&scratchFiles{files: map[string][]byte{}}, basefile.Options{
		FileBytes: 512, RecordBytes: blobBytes, Admit: admit, Busy: store.ErrBusy, Closed: errClosed,
		Logger: slog.New(slog.DiscardHandler),
	}).NewWriter(p)
}

func (v *volume) Attach(p ring.Partition, files *basefile.Set) error {
	below := map[string][]byte{}
	for _, f := range files.Files() {
		content, err := f.Content()
		if err != nil {
			return err
		}
		f.EachIn(content, func(key, enc []byte) { below[string(key)] = slices.Clone(enc) })
	}
	return v.change(func() {
		for key, enc := range below {
			if _, held := v.d.records[key]; !held {
				v.d.records[key], v.d.of[key] = enc, p
			}
		}
	})
}

func (v *volume) AttachSummed(p ring.Partition, files *basefile.Set, _ uint64) error {
	return v.Attach(p, files)
}

func (*volume) PrepareDrop(ring.Partition) bool { return true }

func (v *volume) Drop(p ring.Partition, after []byte) (last []byte, changed bool, err error) {
	keys := slices.Sorted(maps.Keys(v.d.behind(p, after)))
	if len(keys) == 0 {
		return nil, false, nil
	}
	keys = keys[:min(len(keys), dropAtOnce)]
	err = v.change(func() {
		for _, key := range keys {
			delete(v.d.records, key)
			delete(v.d.of, key)
		}
	})
	if err != nil {
		return nil, true, err
	}
	return []byte(keys[len(keys)-1]), true, nil
}

// change has the next sync call apply, in the order of the other writes, and waits for that.
func (v *volume) change(apply func()) error {
	done := make(chan error, 1)
	v.stage(staged{meta: true, apply: apply, done: committed(func(err error) { done <- err })})
	return <-done
}

type committed func(error)

func (f committed) Committed(err error) { f(err) }

// No scenario damages the records of a volume. A recovery may still repair one of its partitions.
func (*volume) WatchDamage(func(ring.Partition, damage.Kind)) {}
func (*volume) HasLost(ring.Partition) bool                   { return false }
func (*volume) DiscardDamage(ring.Partition) error            { return nil }
func (*volume) AcceptContents(ring.Partition) error           { return nil }

func (v *volume) ScanRemains(
	p ring.Partition, after []byte, want func(key, head []byte) bool, fn func(key, enc []byte) error,
) error {
	return v.ScanWhere(p, after, want, fn)
}

// scratchFiles is the basefile.Disk of one writer.
type scratchFiles struct {
	mu    sync.Mutex
	files map[string][]byte
}

func (*scratchFiles) Prepare() error          { return nil }
func (*scratchFiles) Remove(string) error     { return nil }
func (*scratchFiles) List() ([]string, error) { return nil, errors.ErrUnsupported }

func (s *scratchFiles) Write(name string, data []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[name] = slices.Clone(data)
	return nil
}

func (s *scratchFiles) Map(name string, off, size int64) ([]byte, func(), error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.files[name][off:size], func() {}, nil
}

func (s *scratchFiles) ReadAt(name string, b []byte, off int64) error {
	data, _, err := s.Map(name, off, off+int64(len(b)))
	copy(b, data)
	return err
}

package source

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// downloads bounds the requests in flight. Most objects are small.
const downloads = 64

// merge is one call of Reader.Read.
type merge struct {
	Reader
	partial bool
	sink    backup.Sink
	objects []object

	mu   sync.Mutex // for done and the current pass, while objects are read
	done backup.Restored
}

type object struct {
	Object
	log     int           // its index in the tail's logs, or their number for an object of Reader.Log
	counted backup.Bitmap // the partitions that count, for an object of the tail
	// referenced marks an object that is read only for values. Its damage matters only if a key then lacks one.
	referenced bool
}

// state is the newest logged state of a key.
type state struct {
	enc []byte
	log int
}

// pass holds the states that fit into memory together: those of some partitions, or one class of a partition's keys.
type pass struct {
	newest         map[int]map[string]state
	class, classes uint64
	touches        map[valueID]touch // the states that have yet to get their values
}

func (p pass) has(key []byte) bool { return p.classes == 1 || ring.Hash(key)%p.classes == p.class }

func (m *merge) inTail(o *object) bool { return o.log < len(m.Tail.logs()) }

// each calls read for the objects, several at a time.
func (m *merge) each(ctx context.Context, objects []object, read func(context.Context, *object) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(downloads)
	for i := range objects {
		group.Go(func() error {
			o := &objects[i]
			err := read(ctx, o)
			sealed := errors.Is(err, backup.ErrKey) || errors.Is(err, backup.ErrUnauthenticated)
			switch {
			case o.referenced && backup.IsDamage(err):
				return nil
			case m.inTail(o) && backup.IsDamage(err):
				return &DamagedTail{err}
			case !m.inTail(o) && m.partial && (backup.IsDamage(err) || sealed):
				m.addFaults(backup.Fault{Object: o.Name, Partition: -1, Err: err})
				return nil
			}
			return err
		})
	}
	return group.Wait()
}

// addFaults adds those faults to the result that an earlier pass has not found.
func (m *merge) addFaults(faults ...backup.Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range faults {
		same := func(known backup.Fault) bool { return known.Object == f.Object && known.Partition == f.Partition }
		if !slices.ContainsFunc(m.done.Faults, same) {
			m.done.Faults = append(m.done.Faults, f)
		}
	}
}

// readHeaders sets m.objects to the objects of all logs that are readable.
func (m *merge) readHeaders(ctx context.Context) (err error) {
	for i, l := range m.Tail.logs() {
		for _, o := range l.Objects {
			if len(o.Partitions) > 0 {
				listed, _ := backup.ParseLogName(o.Name) // a compacted object has another name, and no references
				listed.Size = o.Size
				m.objects = append(m.objects, object{Object: Object{LogObject: listed}, log: i, counted: o.Partitions})
			}
		}
	}
	if m.Log != nil {
		for _, o := range m.Log.Objects {
			m.objects = append(m.objects, object{Object: o, log: len(m.Tail.logs())})
		}
	}
	m.objects, err = m.open(ctx, m.objects)
	return err
}

// open reads the headers that the objects lack, and returns the objects that are readable.
func (m *merge) open(ctx context.Context, objects []object) ([]object, error) {
	err := m.each(ctx, objects, func(ctx context.Context, o *object) (err error) {
		if o.referenced {
			o.LogObject, err = backup.StatLog(ctx, m.Bucket, o.Name)
		}
		if o.Header != nil || err != nil {
			return err
		}
		o.Header, err = backup.ReadLogHeader(ctx, m.Bucket, o.LogObject)
		if err == nil {
			o.Header.Watermarks, o.Header.Parts = nil, nil // they are most of its size
		}
		return err
	})
	return slices.DeleteFunc(objects, func(o object) bool { return o.Header == nil }), err
}

// span returns the range of the reader's partitions that a frame may have keys of.
func (m *merge) span(o *object, f backup.LogFrame) (first, end int) {
	return f.First * m.Partitions / o.Header.Partitions, ((f.Last+1)*m.Partitions-1)/o.Header.Partitions + 1
}

// passes divides the wanted partitions by the memory that their logged records take. It assumes that the records of a
// frame are spread evenly over its partitions.
func (m *merge) passes(want func(int) bool) (all []pass) {
	// Frames may span all partitions, so these first hold the change from the previous partition.
	bytes, records := make([]float64, m.Partitions+1), make([]float64, m.Partitions+1)
	for _, o := range m.objects {
		for _, f := range o.Header.Frames {
			first, end := m.span(&o, f)
			b, r := float64(f.Raw+f.Records*HeldBytes)/float64(end-first), float64(f.Records)/float64(end-first)
			bytes[first], bytes[end] = bytes[first]+b, bytes[end]-b
			records[first], records[end] = records[first]+r, records[end]-r
		}
	}
	var room int64
	for i := range m.Partitions {
		bytes[i+1] += bytes[i]
		records[i+1] += records[i]
		if !want(i) {
			continue
		}
		if need := int64(bytes[i]); len(all) > 0 && need <= room {
			all[len(all)-1].newest[i] = map[string]state{}
			room -= need
		} else {
			classes := uint64(1 + min(need/m.MemoryBytes, int64(records[i])))
			for class := range classes {
				all = append(all, pass{newest: map[int]map[string]state{i: {}}, class: class, classes: classes})
			}
			room = m.MemoryBytes - need
			if classes > 1 {
				room = -1
			}
		}
	}
	return all
}

// load fills a pass with the newest logged states.
func (m *merge) load(ctx context.Context, p pass) error {
	p.touches = map[valueID]touch{}
	err := m.readRecords(ctx, p, m.objects, func(o *object, r backup.LogRecord) error { return m.add(p, o, r) })
	if err != nil {
		return err
	}
	return m.join(ctx, p)
}

// readRecords visits the records of the frames that may have keys of a pass. Calls of visit may overlap.
func (m *merge) readRecords(
	ctx context.Context, p pass, objects []object, visit func(*object, backup.LogRecord) error,
) error {
	limit := max(1, m.MemoryBytes/4)
	inFlight := semaphore.NewWeighted(limit)
	return m.each(ctx, objects, func(ctx context.Context, o *object) error {
		if err := inFlight.Acquire(ctx, min(o.Size, limit)); err != nil {
			return err
		}
		defer inFlight.Release(min(o.Size, limit))
		wanted := func(f backup.LogFrame) bool {
			i, end := m.span(o, f)
			for i < end && p.newest[i] == nil {
				i++
			}
			return i < end
		}
		fetched, err := backup.ReadLog(ctx, m.Bucket, o.LogObject, o.Header, wanted,
			func(r backup.LogRecord) error { return visit(o, r) })
		m.mu.Lock()
		defer m.mu.Unlock()
		m.done.Fetched += fetched
		return err
	})
}

// add keeps a logged state if it counts and is the newest of its key so far.
func (m *merge) add(p pass, o *object, r backup.LogRecord) error {
	key, enc := r.Key, r.Value
	hash := ring.Hash(key)
	keys := p.newest[partitionOf(hash, m.Partitions)]
	if keys == nil || !p.has(key) {
		return nil
	}
	if err := CheckRecord(o.Name, r); err != nil || !m.counts(o, hash, r.Read, enc) {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !r.Whole() {
		p.addTouch(o, r, keys)
	} else if known, ok := keys[string(key)]; !ok || replaces(state{enc, o.log}, known) {
		keys[string(key)] = state{slices.Clone(enc), o.log}
	}
	return nil
}

func (m *merge) counts(o *object, hash uint64, read time.Time, enc []byte) bool {
	if m.inTail(o) {
		return o.counted.Has(partitionOf(hash, o.Header.Partitions))
	}
	until := m.Log.Until
	return !read.Before(m.Log.Since) && (until.IsZero() || !o.Time.After(until) || !WrittenAt(enc).After(until))
}

func replaces(next, known state) bool {
	if next.log != known.log {
		return next.log > known.log
	}
	return older(known.enc, next.enc)
}

// CheckRecord returns backup.ErrDamaged for an invalid record of a log object. Of a record without its value, it can
// check only that the rest is complete.
func CheckRecord(object string, r backup.LogRecord) error {
	var err error
	if r.Whole() {
		err = record.Check(r.Key, r.Value)
	} else if record.HeadLen(r.Value) != len(r.Value) || record.PeekBallot(r.Value).IsZero() {
		err = record.ErrCorrupt
	}
	if err != nil {
		return fmt.Errorf("%s: %w record: %w", object, backup.ErrDamaged, err)
	}
	return nil
}

package placement

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/wire/message"
)

const (
	// windowBytes bounds the pages that are requested or not yet durable. A larger page is copied alone.
	windowBytes = 8 << 20
	// maxBacklogWait keeps a pull going when clients keep the store backlogged.
	maxBacklogWait = time.Second
)

// window is the memory that concurrent pulls share.
type window struct {
	free *semaphore.Weighted
	// lastPage is the size of the last full page, which predicts the next one.
	lastPage atomic.Int64
}

func newWindow() *window { return &window{free: semaphore.NewWeighted(windowBytes)} }

// writer stores the pages of one partition in the local replica. Each page is staged as one sorted batch, and commits
// while the next is fetched. The caller calls reserve before it fetches a page, finish after the last, and close in any case.
type writer struct {
	m        *Mover
	request  message.Request // without a record
	window   *window
	reserved int64  // for the page that is being fetched
	staged   *batch // may not be durable yet
	// files takes the small records, unless it is nil. They are stored only by finish.
	files basefile.Sink
}

// newWriter returns a writer for a transfer (Accept) or a Gather.
func (m *Mover) newWriter(kind message.Kind, p ring.Partition, epoch uint32) *writer {
	w := &writer{m: m, request: message.Request{Kind: kind, Partition: p, Epoch: epoch}, window: m.yielding}
	if m.o.Unthrottled(p) || m.o.Pressing(p) {
		w.window = m.hurried
	}
	return w
}

// reserve waits until the store and the window have room for another page.
func (w *writer) reserve(ctx context.Context) error {
	if w.window == w.m.yielding {
		for until := time.Now().Add(maxBacklogWait); w.m.o.Backlogged() && time.Now().Before(until); {
			time.Sleep(askPause)
		}
	}
	n := min(max(w.window.lastPage.Load(), message.BulkPageBytes), windowBytes)
	if !w.window.free.TryAcquire(n) {
		if err := w.flush(); err != nil { // writers that waited while holding memory could deadlock
			return err
		}
		if err := w.window.free.Acquire(ctx, n); err != nil {
			return err
		}
	}
	w.reserved = n
	return nil
}

// useFiles sends the small records of a whole partition, which has at least so many bytes, to base files if possible.
func (w *writer) useFiles(ctx context.Context, bytes int) {
	w.files = w.m.o.Local.Receive(ctx, w.request.Partition, w.request.Epoch, bytes)
}

// divert adds rows to the base files, and returns those that they do not take.
func (w *writer) divert(rows []replicas.Row) ([]replicas.Row, error) {
	if w.files == nil {
		return rows, nil
	}
	rest := rows[:0]
	for _, r := range rows {
		if taken, err := w.files.Add(r.Key, r.Record); err != nil {
			return nil, err
		} else if !taken {
			rest = append(rest, r)
		}
	}
	return rest, nil
}

// finish makes all records durable. Like flush, it asks a busy replica again.
func (w *writer) finish() error {
	if err := w.flush(); err != nil || w.files == nil {
		return err
	}
	for until, retry := time.Now().Add(w.m.o.Timeout), newBackOff(16*askPause); ; time.Sleep(retry.NextBackOff()) {
		err := w.files.Attach()
		if err == nil || !time.Now().Before(until) || w.m.o.Configuration(w.request.Partition).Epoch != w.request.Epoch {
			return err
		}
	}
}

// close releases the writer's memory, and the files that finish has not attached.
func (w *writer) close() {
	if _ = w.flush(); w.files != nil {
		w.files.Close()
	}
}

// write stages a page, which it keeps and may change, and waits for the page before.
func (w *writer) write(page replicas.Page) error {
	if page.Bytes >= message.BulkPageBytes/2 {
		w.window.lastPage.Store(int64(page.Bytes))
	}
	rows, err := w.divert(page.Rows)
	if err != nil {
		return err
	}
	b := &batch{rows: rows, reserved: w.reserved}
	// Snapshots are ordered by leaf. The table takes sorted rows faster.
	slices.SortFunc(b.rows, func(x, y replicas.Row) int { return bytes.Compare(x.Key, y.Key) })
	w.stage(b)
	w.reserved = 0
	err = w.flush()
	w.staged = b
	return err
}

func (w *writer) stage(b *batch) {
	b.status = message.OK
	b.wait.Add(len(b.rows))
	var call message.Call
	for _, r := range b.rows {
		call = message.Call{Request: w.request, Completion: b}
		call.Hash, call.Key, call.Request.Record = ring.Hash(r.Key), r.Key, r.Record
		w.m.o.Local.Learn(&call)
	}
}

// flush waits until all pages are durable, and releases the writer's memory. A busy store is asked again for as long
// as a message may take: otherwise the whole partition would start over, under the same load.
func (w *writer) flush() error {
	w.window.free.Release(w.reserved)
	b := w.staged
	if w.reserved, w.staged = 0, nil; b == nil {
		return nil
	}
	defer w.window.free.Release(b.reserved)
	for until, retry := time.Now().Add(w.m.o.Timeout), newBackOff(16*askPause); ; w.stage(b) {
		b.wait.Wait()
		switch {
		case b.status == message.OK:
			return nil
		case b.status != message.Busy || !time.Now().Before(until):
			return fmt.Errorf("cannot store records: %s", b.status)
		}
		time.Sleep(retry.NextBackOff())
	}
}

// store writes one page and waits until it is durable.
func (m *Mover) store(kind message.Kind, p ring.Partition, epoch uint32, page replicas.Page) error {
	w := m.newWriter(kind, p, epoch)
	return errors.Join(w.write(page), w.flush())
}

// batch is a page on its way to the disk.
type batch struct {
	rows     []replicas.Row
	reserved int64
	wait     sync.WaitGroup
	mu       sync.Mutex
	status   message.Status // the worst
}

// Done implements message.Completion.
func (b *batch) Done(call *message.Call) {
	if s := call.Reply.Status; s != message.OK {
		b.mu.Lock()
		if b.status == message.OK || s != message.Busy {
			b.status = s
		}
		b.mu.Unlock()
	}
	b.wait.Done()
}

package placement

import (
	"bytes"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	fetchTime  = 10 * time.Millisecond
	commitTime = 10 * time.Millisecond
)

// slowCopy is both the source of a copy and the local replica. Fetches and commits take time.
type slowCopy struct {
	oneByOne
	taker
	records, size int

	mu             sync.Mutex
	stored         int
	inFlight, peak int // bytes that were sent and are not durable yet
}

func (c *slowCopy) Send(call *message.Call) {
	time.Sleep(fetchTime)
	page, ok := message.BeginPage(nil), true
	last, _ := strconv.Atoi(string(call.Key))
	for i := last + 1; ok && i <= c.records; i++ {
		key := fmt.Appendf(nil, "%06d", i)
		enc := record.Append(nil, key, &record.Record{
			Kind: record.Value, Version: 1, CAS: 1, Value: bytes.Repeat([]byte("v"), c.size),
		})
		if page, ok = message.AppendBulkRow(page, key, enc); ok {
			c.mu.Lock()
			c.inFlight += c.size
			c.peak = max(c.peak, c.inFlight)
			c.mu.Unlock()
		}
	}
	call.Reply = message.Reply{Status: message.OK, Items: page}
	call.Completion.Done(call)
}

func (c *slowCopy) Learn(call *message.Call) {
	done := call.Completion
	time.AfterFunc(commitTime, func() {
		c.mu.Lock()
		c.stored, c.inFlight = c.stored+1, c.inFlight-c.size
		c.mu.Unlock()
		done.Done(&message.Call{Reply: message.Reply{Status: message.OK}})
	})
}

// run copies partitions concurrently, and returns how long that took.
func (c *slowCopy) run(t *testing.T, partitions int, backlogged func() bool) time.Duration {
	joint := ring.Configuration{Epoch: 2, Members: ids("b"), Next: ids("a")}
	m := newMover(Options{
		Self: "a", Local: c, Timeout: time.Second, Backlogged: backlogged, Logger: slog.New(slog.DiscardHandler),
		Configuration: func(ring.Partition) ring.Configuration { return joint },
		Peer:          func(ring.NodeID) Replica { return c },
	})
	m.yielding.lastPage.Store(int64(c.size))
	began := time.Now()
	var pulls sync.WaitGroup
	for p := range ring.Partition(partitions) {
		pulls.Go(func() {
			if _, err := m.pullPages(t.Context(), p, joint, "b", m.source(t.Context(), p, joint, "b").Pages(nil), true); err != nil {
				t.Error(err)
			}
		})
	}
	pulls.Wait()
	if c.stored != partitions*c.records || !m.yielding.free.TryAcquire(windowBytes) {
		t.Errorf("%d of %d records are durable, or memory was not released", c.stored, partitions*c.records)
	}
	return time.Since(began)
}

func TestPagesCommitWhileTheNextIsFetched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pages = 4
		c := &slowCopy{records: pages * 25, size: 10_000}
		if took := c.run(t, 1, nil); took != pages*fetchTime+commitTime {
			t.Errorf("%d pages took %v", pages, took)
		}
	})
}

func TestPullsAreBoundedInBytes(t *testing.T) {
	for size, records := range map[int]int{100: 2000, 10_000: 60, 1_000_000: 2, 9 << 20: 1} {
		synctest.Test(t, func(t *testing.T) {
			c, partitions := &slowCopy{records: records, size: size}, 40
			if size > windowBytes {
				partitions = 3
			}
			if c.run(t, partitions, nil); c.peak > max(windowBytes, size) {
				t.Errorf("values of %d bytes: %d bytes in flight", size, c.peak)
			}
		})
	}
}

func TestPullWaitsForABackloggedStoreButNotForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &slowCopy{records: 1, size: 100}
		if took := c.run(t, 1, func() bool { return true }); took < maxBacklogWait || took > 2*maxBacklogWait {
			t.Errorf("one page took %v", took)
		}
	})
}

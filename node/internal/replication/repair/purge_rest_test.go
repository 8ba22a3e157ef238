package repair

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// expiring is a replica with a large partition, in which a record expires each second, and another one takes its place.
type expiring struct {
	quietLocal
	began         time.Time
	mortals, read int
}

func (e *expiring) Mortals(ring.Partition) uint32 {
	return uint32(int(time.Since(e.began).Seconds()) + e.mortals)
}

func (e *expiring) Dead(ring.Partition, []byte, time.Duration, int) (message.Dead, error) {
	e.read++
	return message.Dead{Due: time.Second, Records: 100_000, Bytes: 1 << 30}, nil
}

func (e *expiring) PurgeFence(ring.Partition) record.Ballot { return record.Ballot{} }

// purgeFor has r purge for so long, and returns how many times more the partition was read.
func purgeFor(t *testing.T, r *Repairer, read *int, d time.Duration) int {
	t.Helper()
	before, c := *read, ring.Configuration{Epoch: 1, Members: []ring.NodeID{"a", "b"}}
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(30 * time.Second) {
		if err := r.newRound().purge(context.Background(), 0, c, false); err != nil {
			t.Fatal(err)
		}
	}
	return *read - before
}

// Where records expire all the time, partitions are not read whole every few minutes, unless there is much to be forgotten.
func TestPurgeReadsNoMoreThanIsWorth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local, full := &expiring{began: time.Now()}, false
		r := newRepairer(Options{Self: "a", Partitions: 1, Local: local, Full: func() bool { return full }, PurgeAge: func() time.Duration { return 10 * time.Minute }, Logger: slog.New(slog.DiscardHandler)})
		pass := func(d time.Duration) int { return purgeFor(t, r, &local.read, d) }
		if n := pass(10 * time.Hour); n < 5 || n > 7 { // once for each sixteenth of the records that is written
			t.Errorf("read %d times in 10 hours", n)
		}
		for range 3 {
			local.mortals += 50_000 // deleted
			if n := pass(11 * time.Minute); n == 0 {
				t.Error("not read when half of it was deleted")
			}
		}
		full = true
		if n := pass(time.Hour); n < 10 {
			t.Errorf("read %d times in an hour, though a disk is full", n)
		}
	})
}

// quiet is a replica to which nobody writes any more.
type quiet struct{ expiring }

func (*quiet) Mortals(ring.Partition) uint32 { return 1 }

// On a full disk, what died before a snapshot is forgotten soon after it, however old the one before was when it died.
func TestFullDiskIsPurgedAfterASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local, cut := &quiet{}, time.Time{}
		age := func() time.Duration {
			if cut.IsZero() {
				return -1
			}
			return time.Since(cut) + time.Second
		}
		r := newRepairer(Options{Self: "a", Partitions: 1, Local: local, Full: func() bool { return true }, PurgeAge: age, Logger: slog.New(slog.DiscardHandler)})
		pass := func(d time.Duration) int { return purgeFor(t, r, &local.read, d) }
		if n := pass(time.Hour); n > 0 {
			t.Errorf("read %d times before any snapshot", n)
		}
		cut = time.Now().Add(-50 * time.Minute) // it took long
		if pass(time.Minute) == 0 {
			t.Error("not read after the first snapshot")
		}
		if n := pass(10 * time.Minute); n > 1 {
			t.Errorf("read %d times in ten minutes without a new one", n)
		}
		cut = time.Now()
		if pass(time.Minute) == 0 {
			t.Error("not read after a new snapshot")
		}
	})
}

// batch is a replica whose records all fall due at one time.
type batch struct {
	quiet
	due time.Time
}

func (b *batch) Dead(ring.Partition, []byte, time.Duration, int) (message.Dead, error) {
	b.read++
	if wait := time.Until(b.due); wait > 0 {
		return message.Dead{Due: wait, LastDue: wait, Later: 100_000, Records: 100_000, Bytes: 1 << 30}, nil
	}
	return message.Dead{Due: -1}, nil
}

func TestRestEndsWhenAllRecordsHaveExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		local := &batch{due: time.Now().Add(5 * time.Minute)}
		r := newRepairer(Options{Self: "a", Partitions: 1, Local: local, PurgeAge: func() time.Duration { return time.Second },
			Logger: slog.New(slog.DiscardHandler)})
		before, after := purgeFor(t, r, &local.read, 4*time.Minute), purgeFor(t, r, &local.read, 2*time.Minute)
		if before != 1 || after != 1 {
			t.Errorf("read %d times before the records expired, and %d times just after", before, after)
		}
	})
}

// mixed is a replica with many permanent records, and a few expiring ones of any size.
type mixed struct {
	Local
	writes, read int
	bytes        int64
}

func (m *mixed) Mortals(ring.Partition) uint32           { return uint32(m.writes) }
func (m *mixed) MortalBytes(ring.Partition) int64        { return m.bytes }
func (m *mixed) Born() (keys, bytes int64)               { return 0, 0 }
func (m *mixed) PurgeFence(ring.Partition) record.Ballot { return record.Ballot{} }

func (m *mixed) Dead(ring.Partition, []byte, time.Duration, int) (message.Dead, error) {
	m.read++
	return message.Dead{Due: -1, Records: 100_000, Bytes: 32 << 20}, nil
}

func TestFewLargeValuesEndARest(t *testing.T) { mustPlay(t, fewLargeValues) }

func fewLargeValues(t *testing.T) error {
	for _, c := range []struct{ size, want int }{{100, 0}, {100_000, 1}} {
		local := &mixed{writes: 1}
		r := newRepairer(Options{Self: "a", Partitions: 1, Local: local, Logger: slog.New(slog.DiscardHandler),
			PurgeAge: func() time.Duration { return time.Second }})
		purgeFor(t, r, &local.read, 5*time.Minute)
		local.writes, local.bytes = local.writes+100, int64(100*c.size)
		if n := purgeFor(t, r, &local.read, 5*time.Minute); n != c.want {
			return fmt.Errorf("read %d times after 100 writes of %d bytes", n, c.size)
		}
	}
	return nil
}

// buried is a grave among many small permanent records.
type buried struct {
	*grave
	dueBytes int64
}

func (b buried) Dead(p ring.Partition, after []byte, age time.Duration, limit int) (message.Dead, error) {
	dead, err := b.grave.Dead(p, after, age, limit)
	dead.Records, dead.Bytes, dead.DueBytes = 100_000, 32<<20, int64(dead.Count)*b.dueBytes
	return dead, err
}

func TestUnconfirmedLargeValuesPreventARest(t *testing.T) { mustPlay(t, unconfirmedValues) }

func unconfirmedValues(t *testing.T) error {
	for _, size := range []int64{100, 8 << 20} {
		cut := time.Now().Add(24 * time.Hour)
		g, r := newGrave(&cut)
		r.o.Local, g.confirms = buried{g, size}, false
		time.Sleep(time.Hour)
		purgeFor(t, r, &g.scans, time.Minute)
		g.confirms = true
		if purgeFor(t, r, &g.scans, time.Hour); g.purged != (size > 100) {
			return fmt.Errorf("an hour after %d bytes were not confirmed: purged %v", size, g.purged)
		}
	}
	return nil
}

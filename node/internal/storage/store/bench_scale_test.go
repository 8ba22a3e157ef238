package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/metrics"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/base/ring"
)

// processCost returns the processor time that the process has used, and the bytes that it has sent to disks.
func processCost() (cpu time.Duration, written int64) {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), int64(u.Oublock) * 512
}

// BenchmarkGrowth loads new keys as a replica does, each after a lookup, into a store with a quarter of the default
// sizes. For each tenth of the load it prints the cost, the bytes written, the peak heap and the longest wait, and the
// cost of random reads after it. Run it with -benchtime 1x.
func BenchmarkGrowth(b *testing.B) {
	for _, c := range []struct{ records, size int }{{2_500_000, 100}, {30_000, 10_000}, {3_000, 100_000}} {
		b.Run(fmt.Sprint(c.size, "B"), func(b *testing.B) {
			s, _ := running(b, Options{
				Dir: b.TempDir(), CacheBytes: 32 << 20, OverlayBytes: 32 << 20, TableMemoryBytes: 64 << 20,
				SegmentBytes: 4 << 20,
			})
			step := c.records / 10
			for from := 0; from < c.records; from += step {
				cpu, written := processCost()
				longest, heap := loadRange(b, s, from, from+step, c.size)
				loaded, total := processCost()
				const reads = 20_000
				var buf []byte
				for range reads {
					buf, _ = lookUp(b, s, buf, rand.IntN(from+step))
				}
				read, _ := processCost()
				fmt.Printf("%8d records: CPU per put %v, per get %v; %.1f bytes per byte; heap %d MiB; wait %v\n",
					from+step, (loaded-cpu)/time.Duration(step), (read-loaded)/reads,
					float64(total-written)/float64(step*c.size), heap>>20, longest.Round(time.Millisecond))
			}
			fmt.Println("levels:", s.Levels())
		})
	}
}

func lookUp(b *testing.B, s *Store, buf []byte, i int) (enc, key []byte) {
	key = fmt.Appendf(nil, "key-%012d", i)
	hash := ring.Hash(key)
	enc, _, err := s.Get(buf[:0], ring.PartitionOf(hash, 1024), hash, key)
	if err != nil {
		b.Fatal(err)
	}
	return enc, key
}

// loadRange returns the longest wait for a group of writes, and the largest live heap.
func loadRange(b *testing.B, s *Store, from, to, size int) (longest time.Duration, heap uint64) {
	group := min(1000, 2<<20/size)
	done, live := make(waiter, group), []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for ; from < to; from += group {
		n := min(group, to-from)
		for i := range n {
			_, key := lookUp(b, s, nil, from+i)
			hash := ring.Hash(key)
			s.Put(ring.PartitionOf(hash, 1024), hash, key, counted(key, 1, size), done)
		}
		began, busy := time.Now(), false
		for range n {
			if err := <-done; errors.Is(err, ErrBusy) {
				busy = true
			} else if err != nil {
				b.Fatal(err)
			}
		}
		if busy {
			b.Log("a group met ErrBusy and is repeated")
			from -= group
			time.Sleep(time.Millisecond)
		}
		metrics.Read(live)
		longest, heap = max(longest, time.Since(began)), max(heap, live[0].Value.Uint64())
	}
	return longest, heap
}

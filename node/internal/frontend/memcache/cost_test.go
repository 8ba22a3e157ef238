package memcache

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/record"
)

// countGets returns a function that counts the latency of a batch of gets.
func countGets(batch int) func() {
	var l latencies
	ops := slices.Repeat([]record.Op{{Kind: record.Get}}, batch)
	results := slices.Repeat([]record.Result{{Status: record.Found}}, batch)
	return func() { l.add(ops, results, 300*time.Microsecond) }
}

func TestLatenciesAllocateNothing(t *testing.T) {
	for _, batch := range []int{1, 16} {
		if n := testing.AllocsPerRun(100, countGets(batch)); n != 0 {
			t.Errorf("%d gets: %v allocations", batch, n)
		}
	}
}

// BenchmarkCostOfLatencies reports the share that counting latencies has in parsing and answering a batch of gets.
func BenchmarkCostOfLatencies(b *testing.B) {
	turn := func(work func()) time.Duration {
		began := time.Now()
		for range 1000 {
			work()
		}
		return time.Since(began)
	}
	for _, batch := range []int{1, 16} {
		b.Run(fmt.Sprint("batch=", batch), func(b *testing.B) {
			c, count := loop(100), countGets(batch)
			request := []byte(strings.Repeat("get some-key-of-usual-length\r\n", batch))
			var counting, serving time.Duration
			for b.Loop() {
				counting += turn(count)
				serving += turn(func() { c.feed(request) })
			}
			b.ReportMetric(float64(counting)/float64(serving), "counting/serving")
		})
	}
}

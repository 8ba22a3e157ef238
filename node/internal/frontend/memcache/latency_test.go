package memcache

import (
	"math"
	"testing"
	"time"

	"kai/node/internal/base/histogram"
	"kai/node/record"
)

func TestLatencies(t *testing.T) {
	s := &Server{totals: make([]shard, 2)}
	ops := []record.Op{{Kind: record.Get}, {Kind: record.Get}, {Kind: record.Set}, {Kind: record.Get}, {Kind: record.Restore}}
	results := []record.Result{{Status: record.Found}, {Status: record.Found}, {Status: record.Unknown}, {Status: record.NotFound}, {Status: record.Stored}}
	s.totals[0].latencies.add(ops, results, 150*time.Microsecond)
	s.totals[1].latencies.add(ops[:2], results, 10*time.Second)
	s.totals[1].latencies.add(ops[:1], results, 50*time.Microsecond) // a bound is its bucket's own
	got := map[string][]uint64{}
	sums := map[string]float64{}
	s.Latencies(func(command, outcome string, buckets []uint64, sum float64) {
		got[command+" "+outcome] = append([]uint64(nil), buckets...)
		sums[command+" "+outcome] = sum
	})
	if len(got) != 2*3+2 || len(got["get ok"]) != numBounds+1 {
		t.Fatalf("%v", got)
	}
	if _, ok := got["get unavailable"]; !ok || sums["get unavailable"] != 0 {
		t.Errorf("a rate would not see the first gets that fail: %v", got)
	}
	if g := got["get ok"]; g[0] != 1 || g[2] != 2 || g[numBounds] != 2 || sums["get ok"] != 20.00035 {
		t.Errorf("get ok: %v, %v s", g, sums["get ok"])
	}
	if got["set unknown"][2] != 1 || got["get miss"][2] != 1 || sums["set unknown"] != 0.00015 {
		t.Errorf("%v %v", got, sums)
	}
}

func TestLatencyBucketsNest(t *testing.T) {
	for i, seconds := range LatencyBounds {
		s, bound := &Server{totals: make([]shard, 1)}, time.Duration(math.Round(seconds*1e9))
		s.totals[0].latencies[record.Get][endOK].add(2, bound)
		s.totals[0].latencies[record.Get][endOK].add(3, bound+1)
		s.Latencies(func(_, outcome string, buckets []uint64, _ float64) {
			if outcome == "ok" && (buckets[i] != 2 || buckets[i+1] != 3) {
				t.Errorf("around %v: %v", bound, buckets)
			}
		})
		if fine := s.FineLatencies(); fine[histogram.Index(bound)] != 2 || fine[histogram.Index(bound)+1] != 3 {
			t.Errorf("around %v: %v", bound, fine)
		}
	}
}

package histogram

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

func TestIndexFindsTheBucket(t *testing.T) {
	all := []time.Duration{math.MinInt64, 0, math.MaxInt64}
	for _, b := range bounds[:Buckets-1] {
		all = append(all, b-1, b, b+1)
	}
	for d := 1.0; d < 1e18; d *= 1.01 {
		all = append(all, time.Duration(d))
	}
	for _, d := range all {
		if want, _ := slices.BinarySearch(bounds[:], d); Index(d) != want {
			t.Errorf("%v: bucket %d, want %d", d, Index(d), want)
		}
	}
}

func TestPercentilesAreWithinTenPercent(t *testing.T) {
	check := func(latencies []time.Duration) {
		t.Helper()
		var c Counts
		for _, d := range latencies {
			c[Index(d)]++
		}
		slices.Sort(latencies)
		for _, share := range []float64{0.5, 0.99, 0.999} {
			want := latencies[int(math.Ceil(share*float64(len(latencies))))-1]
			if got, ok := c.Percentile(share); !ok || math.Abs(float64(got-want)) > 0.1*float64(want) {
				t.Errorf("percentile %v: got %v, want %v", share, got, want)
			}
		}
	}
	for _, b := range bounds[:Buckets-1] { // timeouts put all requests just above a round number
		check([]time.Duration{b})
		check([]time.Duration{b + 1})
	}
	random := rand.New(rand.NewPCG(1, 2))
	for size := 2; size < 5000; size *= 3 {
		latencies := make([]time.Duration, size)
		for i := range latencies {
			latencies[i] = time.Duration(math.Pow(10, 3+8*random.Float64()))
		}
		check(latencies)
	}
	if d, ok := new(Counts).Percentile(0.5); ok {
		t.Errorf("without requests: %v", d)
	}
}

func TestSpreadAndText(t *testing.T) {
	var c, decoded Counts
	c.Spread(1003, time.Second, 2*time.Second)
	if got := c[Index(time.Second):][:7]; !slices.Equal(got, []uint64{0, 200, 200, 201, 201, 201, 0}) {
		t.Errorf("spread: %v", got)
	}
	text, _ := c.MarshalText()
	if err := decoded.UnmarshalText(text); err != nil || decoded != c {
		t.Errorf("decoded %v: %v", decoded, err)
	}
	for _, bad := range []string{"", "!", "AA==", string(text[:8])} {
		if decoded.UnmarshalText([]byte(bad)) == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
}

package health

import (
	"encoding/json"
	"testing"
	"time"

	"kai/node/internal/cluster/query"
)

func TestFailuresBeforeTheBootstrapAreNoFinding(t *testing.T) {
	clients := new(member)
	s := newSampler(clients)
	clients.slow.Add(50)
	s.excuse()
	clients.fast.Add(7)
	clients.slow.Add(2)
	if r, _ := s.recent(); r.Requests != 9 || r.Errors != 2 || r.LatestRequests != 9 || r.LatestErrors != 2 {
		t.Errorf("got %+v", r)
	}
}

func TestSamplesOfAnEarlierReleaseCount(t *testing.T) {
	var s sample
	if err := json.Unmarshal([]byte(`{"t":10,"l":[0,0,0,0,0,90,0,0,0,0,0,0,0,0,0,0,10]}`), &s); err != nil {
		t.Fatal(err)
	}
	s.refine()
	if p50, p99 := *s.percentile(0.5), *s.percentile(0.99); p50 < 1 || p50 > 2 || p99 < 5000 {
		t.Errorf("p50 %v ms, p99 %v ms", p50, p99)
	}
}

func TestAnEarlierReleaseGetsItsHistogram(t *testing.T) {
	clients := new(member)
	s := newSampler(clients)
	clients.fast.Add(7)
	s.take(10)
	const want = `[{"t":10,"r":7,"l":[7,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0]}]`
	if got, err := json.Marshal(s.after(historyQuestion{})); err != nil || string(got) != want {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestAnHourOfSamplesFitsOneAnswer(t *testing.T) {
	const requests = 100_000_000
	s := sample{Time: time.Now().Unix(), Reads: requests / 2, Writes: requests / 2, Errors: 1000, Refusals: 1000}
	s.Fine.Spread(requests, 0, time.Hour)
	if text, err := json.Marshal(s); err != nil || (len(text)+1)*historySteps > query.MaxAnswer {
		t.Errorf("a sample has %d bytes: %v", len(text), err)
	}
}

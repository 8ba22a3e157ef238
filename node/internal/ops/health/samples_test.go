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

func TestAnHourOfSamplesFitsOneAnswer(t *testing.T) {
	const requests = 100_000_000
	s := sample{Time: time.Now().Unix(), Reads: requests / 2, Writes: requests / 2, Errors: 1000, Refusals: 1000}
	s.Fine.Spread(requests, 0, time.Hour)
	if text, err := json.Marshal(s); err != nil || (len(text)+1)*historySteps > query.MaxAnswer {
		t.Errorf("a sample has %d bytes: %v", len(text), err)
	}
}

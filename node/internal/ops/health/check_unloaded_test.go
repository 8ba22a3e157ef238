package health

import (
	"testing"

	"kai/node/internal/ops/api"
)

func TestLoadInProgressIsShownAndHealthy(t *testing.T) {
	f := flawless(3)
	f.Status.Loading = &api.Loading{Partitions: 64, LoadedPartitions: 10}
	h := Assess(*f)
	const want = "This node has loaded 10 of 64 partitions"
	if h.Verdict != api.Healthy || len(h.Findings) != 1 || h.Findings[0].Summary != want {
		t.Errorf("%s: %+v", h.Verdict, h.Findings)
	}
}

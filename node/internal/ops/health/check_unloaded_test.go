package health

import (
	"strings"
	"testing"

	"kai/node/console"
)

func TestLoadInProgressIsShownAndHealthy(t *testing.T) {
	f := flawless(3)
	for i := range 2 {
		f.Nodes[i].Report.Load = &console.Loading{Partitions: 64, LoadedPartitions: 32 * i}
	}
	h := Assess(*f)
	const want = "Every partition accepts reads and writes, but 2 nodes are still loading from the bucket (25% done)"
	if h.Verdict != console.Healthy || h.Cause != want || len(h.Findings) != 1 || len(h.Findings[0].Details) != 2 {
		t.Errorf("%s: %s: %+v", h.Verdict, h.Cause, h.Findings)
	}
	for _, c := range h.Checks {
		if strings.Contains(c.Detail, "replicas each") {
			t.Errorf("%s: %s", c.Name, c.Detail)
		}
	}
}

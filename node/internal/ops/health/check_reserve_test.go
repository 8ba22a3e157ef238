package health

import (
	"slices"
	"strings"
	"testing"

	"kai/node/console"
)

func TestAFullDiskNamesItsReserve(t *testing.T) {
	f := flawless(3)
	r := f.Nodes[1].Report
	r.DiskFull, r.DiskFreeBytes, r.DiskSizeBytes = true, 810<<20, 1000<<20
	r.DiskReserveBytes = 850 << 20
	h := Assess(*f)
	i := slices.IndexFunc(h.Findings, func(f console.Finding) bool { return f.ID == "disk_full" })
	if i < 0 || !strings.Contains(h.Findings[i].Details[0], "reserve of 850 MiB") {
		t.Errorf("%+v", h.Findings)
	}
}

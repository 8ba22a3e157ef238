package health

import (
	"strings"
	"testing"
	"time"

	"kai/node/internal/replication/repair"
)

func TestPurgingNamesCauseAndFix(t *testing.T) {
	for cause, want := range map[repair.Obstacle][2]string{
		repair.NoSnapshot:  {"no usable snapshot", "kai backup create"},
		repair.OldSnapshot: {"snapshot is too old", "KAI_BACKUP_INTERVAL"},
		repair.MemberAway:  {"replica is unreachable", "Restart or replace"},
		repair.Moving:      {"moving", "kai ring"},
		repair.Unconfirmed: {"do not confirm", "no node joins or leaves"},
		repair.Failing:     {"fail", "disks"},
		repair.Slow:        {"take too long", "add nodes"},
		PurgeHeldByRestore: {"pinned", "restore"},
		PurgeHeldByLog:     {"continuous backup", "kai status"},
		"of a later build": {"take too long", "add nodes"},
	} {
		f := flawless(3)
		each(f, func(r *Report) { r.Purging = &Purging{Lag: time.Hour} })
		if got := summarize(Assess(*f)); got != "" {
			t.Fatalf("on schedule: %s", got)
		}
		f.Nodes[1].Report.Purging = &Purging{Lag: 9 * time.Hour, Overdue: 7, Cause: string(cause)}
		h := Assess(*f)
		if summarize(h) != "purge_behind:warning" {
			t.Fatalf("%s: %s", cause, summarize(h))
		}
		got := h.Findings[0]
		if !strings.Contains(got.Summary, want[0]) || !strings.Contains(got.Fix, want[1]) ||
			!strings.Contains(got.Details[0], "7 partitions, for up to 9h") {
			t.Errorf("%s: %+v", cause, got)
		}
	}
}

func TestFindingsSayWhenTheDiskIsFull(t *testing.T) {
	for want, behind := range map[string]func(*Report){
		"":                          func(r *Report) { r.Collecting = 20 * time.Minute }, // a load fills the disk
		"purge_behind:warning":      func(r *Report) { r.Purging = &Purging{Lag: 9 * time.Hour, Overdue: 7} },
		"collection_behind:warning": func(r *Report) { r.Collecting = time.Hour },
		"disk_low:warning":          func(r *Report) { r.DiskSizeBytes, r.DiskFreeBytes = 100<<30, 10<<30 },
	} {
		f := flawless(3)
		f.Nodes[1].Report.DiskFullIn = 5 * time.Hour
		behind(f.Nodes[1].Report)
		h := Assess(*f)
		if summarize(h) != want || want != "" && !strings.Contains(h.Findings[0].Details[0], "is full in 5h") {
			t.Errorf("want %q: %+v", want, h.Findings)
		}
	}
}

func TestDescriptorsInUse(t *testing.T) {
	for _, c := range []struct {
		open, limit int
		short       bool
		want        string
	}{
		{0, 0, false, ""},
		{700, 1024, false, ""},
		{46, 48, false, "files_low:warning"},
		{48, 48, true, "files_exhausted:error"},
	} {
		f := flawless(3)
		r := f.Nodes[1].Report
		r.OpenFiles, r.FileLimit, r.ShortOfFiles = c.open, c.limit, c.short
		if got := summarize(Assess(*f)); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

package source

import (
	"testing"

	"kai/backup"
)

// Each wake adds an object with new keys, so compaction cannot shrink the records.
func TestCompactionRewritesLittleAndKeepsFewObjects(t *testing.T) {
	const wakes, size = 10_000, 100
	var logs []backup.TailLog
	var rewritten int64
	for range wakes {
		if first := firstToCompact(logs); first < len(logs) {
			var merged backup.TailObject
			for _, l := range logs[first:] {
				merged.Size += l.Objects[0].Size
			}
			logs = append(logs[:first], backup.TailLog{Objects: []backup.TailObject{merged}})
			rewritten += merged.Size
		}
		logs = append(logs, backup.TailLog{Cluster: "c", Objects: []backup.TailObject{{Size: size}}})
		if len(logs) > looseObjects+10 {
			t.Fatalf("the tail has %d logs", len(logs))
		}
	}
	if times := rewritten / (wakes * size); times > 10 {
		t.Errorf("each record was rewritten %d times", times)
	}
}

func TestOneLogIsNotCompacted(t *testing.T) {
	logs := []backup.TailLog{{Cluster: "c", Objects: make([]backup.TailObject, 2000)}}
	if first := firstToCompact(logs); first != len(logs) {
		t.Errorf("a resume after one generation rewrites its log")
	}
}

package archive

import (
	"crypto/sha256"
	"testing"
	"time"

	"kai/backup"
)

func TestEachPackIsDueOnceAPeriod(t *testing.T) {
	const period, packs = 24 * time.Hour, 200
	m := &backup.Manifest{}
	for i := range packs {
		m.Entries = append(m.Entries, backup.Entry{Packs: []backup.Pack{{ID: sha256.Sum256([]byte{byte(i)})}}})
	}
	for _, snapshots := range []time.Duration{1, 3, 144} {
		m.Cut = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
		reads := map[backup.PackID]int{}
		for range snapshots {
			parent := m.Cut
			m.Cut = parent.Add(period / snapshots)
			for id := range withDuePacks(m, parent, period).Packs() {
				if reads[id]++; reads[id] > 1 {
					t.Fatalf("%d snapshots in a period read pack %s twice", snapshots, id)
				}
			}
		}
		if len(reads) != packs {
			t.Errorf("%d snapshots in a period read %d of %d packs", snapshots, len(reads), packs)
		}
	}
}

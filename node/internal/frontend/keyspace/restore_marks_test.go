package keyspace

import (
	"testing"

	"kai/node/console"
	"kai/node/record"
)

func TestRestoreKeepsMarks(t *testing.T) {
	marked := oldValue
	marked.Marks = record.Stale | record.Claimed
	for _, mode := range modes {
		withFake(t, func(t *testing.T, f *fake) {
			_, err := f.a.restorer().Restore(t.Context(), console.RestoreOptions{Mode: mode}, oneRecord("k", marked))
			if got := f.copyRecords()["k"]; err != nil || got.Marks != marked.Marks {
				t.Errorf("mode %v: stored %+v, error %v", mode, got, err)
			}
		})
	}
}

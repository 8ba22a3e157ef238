package keyspace

import (
	"testing"

	"kai/node/console"
	"kai/node/record"
)

func TestRestoreKeepsMarksOnceUpgraded(t *testing.T) {
	marked := oldValue
	marked.Marks = record.Stale | record.Claimed
	for _, mode := range modes {
		for upgraded, want := range map[bool]record.Marks{false: 0, true: marked.Marks} {
			withFake(t, func(t *testing.T, f *fake) {
				f.a.opts.Upgraded = func() bool { return upgraded }
				_, err := f.a.restorer().Restore(t.Context(), console.RestoreOptions{Mode: mode}, oneRecord("k", marked))
				if got := f.copyRecords()["k"]; (err == nil) != upgraded || got.Marks != want {
					t.Errorf("mode %v, upgraded %v: stored %+v, error %v", mode, upgraded, got, err)
				}
			})
		}
	}
}

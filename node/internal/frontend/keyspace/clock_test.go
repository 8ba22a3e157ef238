package keyspace

import (
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/frontend/memcache"
)

func TestAnUncheckedClockJudgesNoExpiry(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.a.opts.Expiration, f.a.opts.WallChecked = true, func() bool { return false }
		expiring := oldValue
		expiring.Expiry = 2
		for _, mode := range modes {
			o := console.RestoreOptions{Mode: mode}
			_, err := f.a.restorer().Restore(t.Context(), o, oneRecord("k", expiring))
			if err == nil || !strings.Contains(err.Error(), whyUnchecked) {
				t.Errorf("a restore in mode %s has returned %v", mode, err)
			}
		}
		err := f.a.List(t.Context(), func([]memcache.Item) error { return nil })
		if err == nil || !strings.Contains(err.Error(), whyUnchecked) {
			t.Errorf("a listing has returned %v", err)
		}
	})
}

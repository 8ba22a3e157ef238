package keyspace

import (
	"errors"
	"testing"
	"time"

	"kai/node/internal/frontend/memcache"
	"kai/node/record"
)

// These errors reach clients, so the retry library must not add its own text to them.
func TestRetriesEndWithTheLastError(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		failure := errors.New("no quorum")
		if _, err := retryBriefly(t.Context(), func() (int, error) { return 0, failure }); err != failure {
			t.Errorf("an update of the flush register has returned %q", err)
		}

		f.a.opts.Expiration, f.a.opts.WallChecked = true, func() bool { return false }
		err := f.a.List(t.Context(), func([]memcache.Item) error { return nil })
		if want := "cannot list partition 0: " + whyUnchecked; err == nil || err.Error() != want {
			t.Errorf("a listing has returned %q, want %q", err, want)
		}

		r := retrier{keys: f.a, tries: 2, execute: func(_ []record.Op, results []record.Result) time.Duration {
			results[0].Status = record.NotFound
			return 0
		}}
		refuse := func(record.Op, record.Result, bool) error { return failure }
		if err := r.decide(t.Context(), []record.Op{{Kind: record.Get}}, refuse); err != failure {
			t.Errorf("a batch of operations has returned %q", err)
		}
	})
}

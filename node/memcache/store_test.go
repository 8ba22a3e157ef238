package memcache

import (
	"testing"

	"kai/node/internal/contract/session"
	"kai/node/record"
)

// Outside sessions name a cause by its released text, and clients see that text for a cause that a node names.
func TestCausesKeepTheirReleasedText(t *testing.T) {
	released := map[string]record.Cause{DetailDeferred: record.Deferred, DetailOverloaded: record.Overloaded}
	for text, cause := range released {
		m := newModel()
		m.fail = func(*record.Op) (record.Result, bool) {
			return record.Result{Status: record.Unavailable, Detail: text}, true
		}
		results := make([]record.Result, 1)
		adapt(m)(session.Client{}).Execute([]record.Op{{Key: []byte("k")}}, results)
		if got, want := results[0], cause.Result(); got.Cause != want.Cause || got.Detail != want.Detail {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

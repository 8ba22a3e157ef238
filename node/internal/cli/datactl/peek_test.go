package datactl

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
)

func TestImportKeepsTheEvictionOrder(t *testing.T) {
	t.Parallel()
	for version, canPeek := range map[string]bool{"1.5.22": false, "1.6.9": false, "1.6.18": true, "1.7.0": true} {
		source, kai := newStore("rewritten=old", "deleted=old"), newStore()
		for i := range 2 * fetchKeys {
			source.put(fmt.Sprint(i), fakeItem{value: fmt.Sprint("v", i), ttl: -1})
		}
		var accesses atomic.Int64
		source.before = func(words []string) string {
			if words[0] == "version" { // follows the listing
				source.put("rewritten", fakeItem{value: "new", ttl: -1})
				source.remove("deleted")
			}
			if words[0] == "gets" || words[0] == "mg" && !slices.Contains(words, "u") {
				accesses.Add(1)
			}
			return ""
		}
		from := greet(t, source.serve(t, memcachedStats+"STAT version "+version+"\r\n"))
		from.KeepLRU = true
		records := func(ctx context.Context, yield func(int64, Record, error) error) error {
			return from.Records(ctx, "", func(r Record) error { return yield(0, r, nil) })
		}
		to := greet(t, kai.serve(t, kaiStats))
		_, err := to.Import(t.Context(), records, ImportOptions{Missing: true, From: from, Progress: func(int64) {}})
		if n := accesses.Load(); err != nil || (n == 0) != canPeek {
			t.Errorf("memcached %s: %d reads counted as accesses: %v", version, n, err)
		}
		if differences, _, err := compare(t, to, nil, from); differences != "" || err != nil {
			t.Errorf("memcached %s: the copy differs: %s, %v", version, differences, err)
		}
	}
}

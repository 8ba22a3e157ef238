package datactl

import (
	"context"
	"strings"
	"testing"
)

// In each case, memcached has k=old, and deletes it between the import's read and its add.
func TestImportUndoesNoLaterWrite(t *testing.T) {
	for _, c := range []struct {
		name string
		// A client writes value to both servers just before the cluster gets the command when.
		when, value string
		// direct means that it writes only to the cluster. lost means that the reply to the first add is lost.
		direct, lost bool
	}{
		{name: "nothing follows"},
		{name: "the reply to add is lost", lost: true},
		{name: "a set before the add", when: "add", value: "new"},
		{name: "a set after the add", when: "mg", value: "new"},
		{name: "the same value after the add", when: "mg", value: "old"},
		{name: "the same value before the deletion", when: "md", value: "old"},
		{name: "the cluster had the same value", when: "add", value: "old", direct: true},
		{name: "a set in the cluster only", when: "mg", value: "new", direct: true},
	} {
		memcached, kai, adds := newStore("k=old", "stays=1"), newStore(), 0
		kai.before = func(words []string) string {
			if len(words) < 2 || words[1] != "k" {
				return ""
			}
			if words[0] == "add" {
				adds++
				memcached.remove("k")
			}
			if it := (fakeItem{value: c.value, ttl: -1}); words[0] == c.when {
				if kai.put("k", it); !c.direct {
					memcached.put("k", it)
				}
			}
			if words[0] == "add" && adds == 1 && c.lost {
				return strings.Replace(kai.reply(words), "STORED", "SERVER_ERROR timeout (outcome unknown)", 1)
			}
			return ""
		}
		source, target := greet(t, memcached.serve(t, memcachedStats)), greet(t, kai.serve(t, kaiStats))
		records := func(ctx context.Context, yield func(int64, Record, error) error) error {
			return source.Records(ctx, "", func(r Record) error { return yield(0, r, nil) })
		}
		options := ImportOptions{Missing: true, From: source, Progress: func(int64) {}}
		_, err := target.Import(t.Context(), records, options)
		got, _ := kai.get("k")
		if other, _ := kai.get("stays"); err != nil || got.value != c.value || other.value != "1" {
			t.Errorf("%s: got %q and %q, want %q and 1: %v", c.name, got.value, other.value, c.value, err)
		}
	}
}

package datactl

import (
	"context"
	"testing"
	"time"
)

func importMissing(t *testing.T, memcached, kai *fakeStore, expires int64) error {
	source, target := greet(t, memcached.serve(t, memcachedStats)), greet(t, kai.serve(t, kaiStats))
	records := func(ctx context.Context, yield func(int64, Record, error) error) error {
		return source.Records(ctx, "", func(r Record) error {
			r.Expires = expires
			return yield(0, r, nil)
		})
	}
	_, err := target.Import(t.Context(), records, ImportOptions{Missing: true, From: source, Progress: func(int64) {}})
	return err
}

// In each case, memcached has k=old, and loses it between the import's read and its add.
func TestImportUndoesNoLaterWrite(t *testing.T) {
	for _, c := range []struct {
		name string
		// A client writes value to the cluster at the moment when.
		when, value string
		// failure is the reply to the first add, which is not applied.
		failure string
	}{
		{name: "nothing follows"},
		{name: "the add is repeated", failure: "SERVER_ERROR no quorum (not applied)\r\n"},
		{name: "a set before the add", when: "before add", value: "new"},
		{name: "a set after the add", when: "after add", value: "new"},
		{name: "the same value before the add", when: "before add", value: "old"},
		{name: "the same value before an add that is repeated", when: "before add", value: "old", failure: hangUp},
		{name: "the same value after the add", when: "after add", value: "old"},
		{name: "the same value before the deletion", when: "before md", value: "old"},
	} {
		memcached, kai, adds := newStore("k=old", "stays=1"), newStore(), 0
		reach := func(moment string) {
			if moment == c.when {
				kai.put("k", fakeItem{value: c.value, ttl: -1})
			}
		}
		kai.before = func(words []string) string {
			if len(words) < 2 || words[1] != "k" {
				return ""
			}
			if words[0] != "add" && words[0] != "ms" {
				reach("before " + words[0])
				return ""
			}
			memcached.remove("k")
			reach("before add")
			defer reach("after add")
			if adds++; adds == 1 && c.failure != "" {
				return c.failure
			}
			return kai.reply(words)
		}
		err := importMissing(t, memcached, kai, 0)
		got, _ := kai.get("k")
		if other, _ := kai.get("stays"); err != nil || got.value != c.value || other.value != "1" {
			t.Errorf("%s: got %q and %q, want %q and 1: %v", c.name, got.value, other.value, c.value, err)
		}
	}
}

// A client may have touched the cluster's record, which does not change its token.
func TestImportLeavesExpiryToTheCluster(t *testing.T) {
	memcached, kai := newStore("k=old"), newStore()
	kai.before = func(words []string) string {
		if len(words) > 1 && words[1] == "k" {
			memcached.remove("k")
		}
		if words[0] == "md" {
			t.Error("the import deleted a key that has only expired in memcached")
		}
		return ""
	}
	if err := importMissing(t, memcached, kai, time.Now().Unix()+expirySlack); err != nil {
		t.Error(err)
	}
}

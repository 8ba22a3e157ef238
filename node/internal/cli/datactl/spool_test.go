package datactl

import (
	"path/filepath"
	"sync/atomic"
	"testing"
)

func TestMemcachedIsListedToTheEndBeforeAKeyIsUsed(t *testing.T) {
	dir := t.TempDir()
	for _, tmp := range []string{dir, filepath.Join(dir, "absent")} {
		t.Setenv("TMPDIR", tmp)
		var ended atomic.Bool
		store := newStore("a=1", "b=2")
		store.before = func(words []string) string {
			ended.Store(words[0] == "version") // see confirmEnd
			return ""
		}
		keys := 0
		err := greet(t, store.serve(t, memcachedStats)).Keys(t.Context(), "", func([]byte) error {
			if ended.Load() {
				keys++
			}
			return nil
		})
		if err != nil || keys != 2 {
			t.Errorf("with %s, %d keys followed the listing: %v", tmp, keys, err)
		}
	}
}

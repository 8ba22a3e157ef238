package main

import (
	"strings"
	"testing"

	"kai/backup"
	"kai/node"
)

func TestPruneLeavesOtherNamesAlone(t *testing.T) {
	dir := t.TempDir()
	b, err := node.OpenBucket(t.Context(), node.Config{}, "file://"+dir, true)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
	for _, name := range []string{"production", "staging"} {
		registration := backup.Founded{Name: name, Generation: 1, Cluster: name}
		if _, err := backup.Found(t.Context(), b, registration); err != nil {
			t.Fatal(err)
		}
		takeSnapshot(t, dir, name, name+"-1")
		takeSnapshot(t, dir, name, name+"-2")
	}
	staging := map[string]string{"KAI_CLUSTER": "staging"}
	for _, c := range []struct {
		environ map[string]string
		forget  string
		removed string
	}{
		{staging, "", "staging-1"},
		{staging, "production", "production-1 production-2 staging-1"},
		{map[string]string{"KAI_CLUSTER": "test"}, "", ""},
		{nil, "", "production-1 staging-1"},
	} {
		args := []string{"backup", "prune", "--dry-run", "--keep", "1", "--url", "file://" + dir}
		if c.forget != "" {
			args = append(args, "--forget", c.forget)
		}
		code, out, errs := command(t, c.environ, nil, args...)
		_, listed, _ := strings.Cut(out, "\n")
		if code != exitOK || strings.Join(strings.Fields(listed), " ") != c.removed {
			t.Errorf("%v, forgetting %q: exit code %d: %s%s", c.environ, c.forget, code, out, errs)
		}
	}
}

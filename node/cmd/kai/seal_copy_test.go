package main

import (
	"strings"
	"testing"

	"kai/backup"
)

// The copy has the seal of generation 1, but not the snapshot that it names, and nothing of generation 2 but its seal.
func TestSealOfALaggingCopy(t *testing.T) {
	dir := t.TempDir()
	takeSnapshot(t, dir, "c", "one")
	first := backup.Founded{Name: "kai", Generation: 1, Cluster: "c", Founding: []byte(`{"partitions":4}`)}
	b := founded(t, "file://"+dir, first)
	for generation, cluster := range map[uint32]string{1: "c", 2: "d"} {
		s := backup.Sealed{Generation: generation, Cluster: cluster, Snapshot: "absent", Hibernated: true}
		if _, err := backup.Seal(t.Context(), b, "kai", s); err != nil {
			t.Fatal(err)
		}
	}
	seal := func(args string) (int, string, string) {
		all := append([]string{"backup", "seal", "--lagging-copy", "--url", "file://" + dir}, strings.Fields(args)...)
		return command(t, nil, nil, all...)
	}
	for args, fix := range map[string]string{
		"--confirm kai": "needs --lost", "--lost --partial --confirm kai": "omit --partial",
		"--lost one --confirm kai": "name no snapshot", "--lost": "--confirm kai",
	} {
		if code, _, errs := seal(args); code != exitUsage || !strings.Contains(errs, fix) {
			t.Errorf("%s: %d %s", args, code, errs)
		}
	}
	code, out, errs := seal("--lost --wait 0 --confirm kai")
	if t.Log(out); code != 0 || !strings.Contains(out, "and none made after") {
		t.Fatalf("%d %s %s", code, out, errs)
	}
	g, s, err := backup.Generations(t.Context(), b, "kai")
	if err != nil || g.Generation != 3 || s == nil || s.Snapshot != "one" {
		t.Errorf("the last generation is %+v with the seal %+v: %v", g, s, err)
	}
}

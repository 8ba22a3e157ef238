package main

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"kai/backup"
	"kai/node"
)

func TestVerifyPrintsJSONForADamagedTail(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	takeSnapshot(t, dir, "c", "one")
	b, err := node.OpenBucket(ctx, node.Config{}, "file://"+dir, true)
	if err != nil {
		t.Fatal(err)
	}
	_, err = backup.Found(ctx, b, backup.Founded{Name: "kai", Generation: 1, Cluster: "c"})
	g := backup.Generation{Name: "kai", Number: 1, Cluster: "c"}
	if err := errors.Join(err, g.Hibernate(ctx, b, 1, "one/tails/gone"), b.Close()); err != nil {
		t.Fatal(err)
	}
	code, out, errs := command(t, nil, nil, "backup", "verify", "--url", "file://"+dir, "-o", "json")
	var shown struct {
		Snapshot string
		Log      struct{ Faults []string }
	}
	err = json.Unmarshal([]byte(out), &shown)
	if err != nil || code != exitFailure || shown.Snapshot != "one" || len(shown.Log.Faults) != 1 ||
		!strings.Contains(errs, "name snapshot one") {
		t.Errorf("exit code %d, %v:\n%s%s", code, err, out, errs)
	}
}

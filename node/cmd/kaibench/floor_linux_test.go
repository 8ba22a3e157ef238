package main

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The floor does the work that it stands for: what was stored through one node is read through the others.
// With interval, since not every file system has durable direct writes.
func TestFloor(t *testing.T) {
	dir := t.TempDir()
	binary := filepath.Join(dir, "kaifloor")
	if out, err := exec.Command("go", "build", "-buildvcs=false", "-o", binary, "../kaifloor").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var out, note strings.Builder
	code := command(t.Context(), []string{"compare", "-systems", "kai-3-interval" + floor, "-floor", binary, "-dir", dir, "-rounds", "1",
		"-duration", "500ms", "-warmup", "0", "-keys", "1000", "-conns", "6", "-shares", "0", "-stop=false", "-wake", "1s", "-o", "json"}, &out, &note)
	var r report
	if err := json.Unmarshal([]byte(out.String()), &r); code != exitOK || err != nil || len(r.Cells) != 2 {
		t.Fatalf("exit %d, %v, %d cells:\n%s", code, err, len(r.Cells), &note)
	}
	for _, c := range r.Cells {
		if res := c.Result; res.Get.Count == 0 || res.Set.Count == 0 || res.Misses+res.Wrong+res.Refused > 0 {
			t.Errorf("depth %d: %+v", c.Depth, res)
		}
	}
}

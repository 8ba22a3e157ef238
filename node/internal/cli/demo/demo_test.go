package demo

import (
	"context"
	"io"
	"os"
	"strings"
	"testing"
)

func TestFailedStartGivesTheCauseAndLeavesNothing(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	node := []string{"/bin/sh", "-c", "echo starting; echo the disk is full >&2; exit 1"}
	err := Run(t.Context(), Options{Node: node, Out: io.Discard})
	if err == nil || !strings.HasSuffix(err.Error(), "exited during startup: the disk is full") {
		t.Errorf("Run returned %v", err)
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("%v is left: %v", left, err)
	}
}

func TestNodeDeletesNoOtherDirectory(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	err := RunNode(t.Context(), strings.NewReader(""), func(ctx context.Context) error { <-ctx.Done(); return nil })
	if _, gone := os.Stat(dir); err == nil || gone != nil {
		t.Errorf("RunNode returned %v; the directory: %v", err, gone)
	}
}

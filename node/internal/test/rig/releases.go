//go:build linux

package rig

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// The latest release, from which a rolling upgrade starts. It is the only other commit that the checks build; package
// frozen has the data of the earlier ones.
const (
	// ReleasedBuild is RELEASED in the Makefile.
	ReleasedBuild = "1d79ccbb"
	ReleasedName  = "0.7.0"
	// ReleasedVersion is the highest cluster version that it supports.
	ReleasedVersion = 6
)

// Released returns kai built from ReleasedBuild. It skips the test if the clone lacks that commit.
func Released(t *testing.T) (bin string) {
	t.Helper()
	Wanted(t)
	out, err := exec.Command("../../.dev/build-commit", ReleasedBuild).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if exit.ExitCode() == 3 {
			t.Skipf("SKIPPED: %s", exit.Stderr)
		}
		t.Logf("%s", exit.Stderr)
	}
	if err != nil {
		t.Fatalf("cannot build commit %s: %v", ReleasedBuild, err)
	}
	return strings.TrimSpace(string(out))
}

// Use selects the node's build: the given one, or this one if bin is empty. This build holds the cluster at
// ReleasedVersion, as an operator does who wants to keep a downgrade possible.
func (n *Node) Use(bin string) {
	const hold = "KAI_HOLD_CLUSTER_VERSION="
	n.Bin = bin
	n.Env = slices.DeleteFunc(slices.Clone(n.Env), func(v string) bool { return strings.HasPrefix(v, hold) })
	if bin == "" {
		n.Env = append(n.Env, fmt.Sprint(hold, ReleasedVersion))
	}
}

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

// Commits whose disks, buckets and peers this build must work with.
const (
	FirstBuild     = "20c0f14" // protocol 1, log format 1, no partition moves
	EarlyBuild     = "70a8d06"
	FirstRelease   = "2f1a035"  // 0.1.0
	SecondRelease  = "d30f2ac"  // 0.2.0
	ThirdRelease   = "638aa25b" // 0.3.0
	FourthRelease  = "082f74d5" // 0.4.0
	FifthRelease   = "8183720f" // 0.5.0
	SixthRelease   = "62546079" // 0.6.0
	SeventhRelease = "1d79ccbb" // 0.7.0

	// ReleasedBuild is RELEASED in the Makefile. A test of one release's formats names that release instead.
	ReleasedBuild = SeventhRelease
	// ReleasedName is the version of ReleasedBuild.
	ReleasedName = "0.7.0"
)

// ClusterVersions has the highest cluster version that each commit supports.
var ClusterVersions = map[string]int{
	EarlyBuild: 1, FirstRelease: 1, SecondRelease: 2, ThirdRelease: 3, FourthRelease: 4, FifthRelease: 4,
	SixthRelease: 5, SeventhRelease: 6,
}

// Older returns kai built from a commit of this repository. It skips the test if the clone lacks that commit.
func Older(t *testing.T, commit string) (bin string) {
	t.Helper()
	Wanted(t)
	out, err := exec.Command("../../.dev/build-commit", commit).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		if exit.ExitCode() == 3 {
			t.Skipf("SKIPPED: %s", exit.Stderr)
		}
		t.Logf("%s", exit.Stderr)
	}
	if err != nil {
		t.Fatalf("cannot build commit %s: %v", commit, err)
	}
	return strings.TrimSpace(string(out))
}

// Use selects the node's build: the given one, or this one if bin is empty. This build holds the cluster at the version
// of commit, as an operator does who wants to keep a downgrade possible.
func (n *Node) Use(bin, commit string) {
	const hold = "KAI_HOLD_CLUSTER_VERSION="
	n.Bin = bin
	n.Env = slices.DeleteFunc(slices.Clone(n.Env), func(v string) bool { return strings.HasPrefix(v, hold) })
	if bin == "" {
		n.Env = append(n.Env, fmt.Sprint(hold, ClusterVersions[commit]))
	}
}

//go:build linux

// Freeze makes the fixtures in node/e2e/testdata/frozen with the binaries of their releases. No check runs it.
// It needs Linux on amd64, and must run in the repository's root:
//
//	go run ./node/internal/test/frozen/freeze [PREFIX]
//
// It makes the missing fixtures whose names begin with PREFIX, and never replaces one.
package main

import (
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"kai/node/internal/test/frozen"
)

const fixtures = "node/e2e/testdata/frozen"

// A feature is something that a build has. Each build has all the features of the earlier ones.
type feature int

const (
	disks       feature = iota
	buckets             // and partitions that move
	hibernation         // and continuous backup
	tallies
	quietPurges // the decisions of past moves are purged without a line in the log, as in builds after 0.7.0
)

// source is a build, and the cluster version at which it runs.
type source struct {
	name, commit string
	newest       feature
	version      int
	held         bool // by KAI_HOLD_CLUSTER_VERSION
}

func (s source) has(f feature) bool { return s.newest >= f }

var sources = []source{
	{"20c0f14", "20c0f14", disks, 1, false},   // commit log 1
	{"e659cd5", "e659cd5", buckets, 1, false}, // snapshot 1
	{"70a8d06", "70a8d06", buckets, 1, false},
	{"0.1.0", "2f1a035", buckets, 1, false},
	{"0.2.0", "d30f2ac", hibernation, 2, false},
	{"0.3.0", "638aa25b", hibernation, 3, false},
	{"0.4.0", "082f74d5", hibernation, 4, false},
	{"0.5.0", "8183720f", tallies, 4, false},
	{"0.6.0", "62546079", tallies, 5, false},
	{"0.7.0", "1d79ccbb", tallies, 6, false},
	{"0.7.0-at-1", "1d79ccbb", tallies, 1, true},
	{"0.7.0-at-2", "1d79ccbb", tallies, 2, true},
	{"0.7.0-at-3", "1d79ccbb", tallies, 3, true},
	{"0.7.0-at-4", "1d79ccbb", tallies, 4, true},
	{"0.7.0-at-5", "1d79ccbb", tallies, 5, true},
}

func main() {
	if len(os.Args) > 2 {
		log.Fatal("usage: freeze [PREFIX]")
	}
	prefix := strings.Join(os.Args[1:], "")
	for _, s := range sources {
		for _, st := range stories {
			name := s.name + "-" + st.name
			archive := filepath.Join(fixtures, name+frozen.Extension)
			if _, err := os.Stat(archive); err == nil || !strings.HasPrefix(name, prefix) || !st.suits(s) {
				continue
			}
			log.Print("making ", name)
			c := newCluster(s, build(s.commit))
			st.play(c)
			c.pack(archive)
		}
	}
}

func build(commit string) (bin string) {
	cmd := exec.Command(".dev/build-commit", commit)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		log.Fatalf("cannot build commit %s: %v", commit, err)
	}
	return strings.TrimSpace(string(out))
}

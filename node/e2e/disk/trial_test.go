//go:build linux && (amd64 || arm64)

package disk

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

const sweepPartitions = 8

// sweepSettings make every read reach the files.
var sweepSettings = []string{
	"KAI_CLUSTER=e2e", fmt.Sprint("KAI_PARTITIONS=", sweepPartitions), "KAI_MEMORY_LIMIT=256MiB", "KAI_CACHE_BYTES=0",
	"KAI_REQUEST_TIMEOUT=10s",
}

// concurrentTrials is more than there are processors, because trials mostly wait for the node's timers.
const concurrentTrials = 10

// diskSweep runs trials concurrently, each on a copy of a prepared data directory.
type diskSweep struct {
	t        *testing.T
	dir      string
	nodes    int    // with one, no replica hides a loss; with three, nothing may be lost
	hasty    string // see buildHasty
	sample   rig.Sample
	slots    chan struct{}
	prepared sync.Map // *diskImage to *preparedImage
	finished atomic.Int64
	failed   atomic.Int64
	skipped  atomic.Int64
	omitted  atomic.Int64
}

func newDiskSweep(t *testing.T, nodes int) *diskSweep {
	rig.Wanted(t)
	s := &diskSweep{t: t, dir: t.TempDir(), nodes: nodes, slots: make(chan struct{}, 2*concurrentTrials/(nodes+1))}
	s.sample = rig.SampleOf(t)
	var err error
	if s.hasty, err = buildHasty(s.dir); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		t.Logf("%d trials ran, and %d failed; %d more had no fault injected, and %d were not in the sample",
			s.finished.Load(), s.failed.Load(), s.skipped.Load(), s.omitted.Load())
	})
	return s
}

// run runs a trial as a subtest of t once a slot is free, unless the sample omits it. It may be called concurrently.
func (s *diskSweep) run(t *testing.T, name string, body func(*diskTrial)) {
	if !s.sample.Has(t.Name() + "/" + name) {
		s.omitted.Add(1)
		return
	}
	s.slots <- struct{}{}
	defer func() { <-s.slots }()
	t.Run(name, func(t *testing.T) {
		tr := new(diskTrial)
		t.Cleanup(func() {
			if t.Skipped() {
				s.skipped.Add(1)
				return
			}
			if t.Failed() {
				s.failed.Add(1)
				t.Logf("again: KAI_E2E=1 go test ./node/e2e/disk -count=1 -v -run '^%s$'",
					strings.ReplaceAll(t.Name(), "/", "$/^"))
			}
			t.Logf("trial %d, %s: %s", s.finished.Add(1), t.Name(), strings.Join(tr.story, "; "))
		})
		tr = s.newTrial(t)
		body(tr)
	})
}

// diskTrial is one fault on one node, and the ledger of what its clients were told.
type diskTrial struct {
	*rig.Cluster
	sweep  *diskSweep
	keys   *judge.Ledger
	victim *rig.Node
	peers  []*rig.Node // the other nodes of the image
	rounds int         // of churn
	story  []string    // what the node did
	// newCluster is set once an empty single node has replaced that of the image.
	newCluster bool
	// saved is what the newest snapshot has, or nil without one.
	saved *judge.Ledger
	// firstExport is that of a single node's directory before its first start with the damage.
	firstExport *directoryExport
	// tableFiles has what the victim's table files held when the trial first saw them, by their paths.
	tableFiles map[string][]byte
}

func (s *diskSweep) newTrial(t *testing.T) *diskTrial { return s.newTrialOf(t, s.nodes) }

func (s *diskSweep) newTrialOf(t *testing.T, nodes int) *diskTrial {
	c := rig.Prepare(t, nodes, sweepSettings...)
	var seeds []string
	for _, n := range c.Nodes {
		seeds = append(seeds, n.Gossip())
	}
	tr := &diskTrial{Cluster: c, sweep: s, keys: new(judge.Ledger), victim: c.Nodes[0], tableFiles: map[string][]byte{}}
	tr.setOnAll("KAI_DISCOVERY=static:"+strings.Join(seeds, ","), fmt.Sprint("KAI_BOOTSTRAP_EXPECT=", nodes),
		fmt.Sprintf("KAI_QUORUM=%d:%[2]d:%[2]d", s.nodes, s.nodes/2+1))
	if nodes > 1 {
		tr.peers = c.Nodes[1:]
	}
	return tr
}

// setOnAll adds settings for the next start of each node.
func (tr *diskTrial) setOnAll(env ...string) {
	for _, n := range tr.Nodes {
		n.Env = slices.Concat(n.Env, env)
	}
}

// replicas is the number of copies of all partitions together.
func (tr *diskTrial) replicas() int { return tr.sweep.nodes * sweepPartitions }

func (tr *diskTrial) launchPeers() {
	for _, n := range tr.peers {
		tr.MustLaunch(n)
	}
}

func (tr *diskTrial) killAll() {
	for _, n := range tr.Nodes {
		n.Kill()
	}
}

func (tr *diskTrial) note(format string, a ...any) {
	tr.story = append(tr.story, fmt.Sprintf(format, a...))
}

func (tr *diskTrial) must(err error) {
	tr.T.Helper()
	if err != nil {
		tr.T.Fatal(err)
	}
}

// faultyLog sends the victim's log to a file of its own, in which a crash does not fail the test: a node may end in any
// way when its disk fails. The returned function switches back.
func (tr *diskTrial) faultyLog() (restore func()) {
	n, healthy := tr.victim, tr.victim.Log
	faulty := &rig.Node{Log: filepath.Join(tr.Dir, "faulty.log")}
	n.Log = faulty.Log
	tr.T.Cleanup(func() {
		if n.Log = healthy; tr.T.Failed() {
			tr.T.Logf("---- log of node %s with the fault\n%s", n.Name, faulty.Tail(25))
		}
	})
	return func() { n.Log = healthy }
}

// tableValue is about the largest value that never goes to a blob file.
const tableValue = 440

// churnKeys is the number of keys that churn changes.
const churnKeys = 600

// churn overwrites, deletes and touches a part of the keys. Every fifth value is too large for a base file.
func (tr *diskTrial) churn() error {
	var changes []judge.Change
	for i := range churnKeys {
		key := fmt.Sprint("key-", i)
		_, known := tr.keys.Acknowledged(key)
		draw := crc32.ChecksumIEEE(fmt.Append(nil, key, "/", tr.keys.Writes, "/", tr.rounds)) % 100
		switch size := []int{30, 300, 1500, 3000, 9000}[i%5]; {
		case !known || draw < 15:
			changes = append(changes, judge.Change{Verb: "set", Key: key, Size: size})
		case draw < 20:
			changes = append(changes, judge.Change{Verb: "delete", Key: key})
		case draw < 25:
			changes = append(changes, judge.Change{Verb: "touch", Key: key})
		}
	}
	tr.rounds++
	return tr.keys.Write(tr.Nodes[0], 25, changes)
}

// setAll sets count keys with a common prefix, in deep pipelines.
func (tr *diskTrial) setAll(prefix string, count, size int) error {
	changes := make([]judge.Change, count)
	for i := range changes {
		changes[i] = judge.Change{Verb: "set", Key: fmt.Sprint(prefix, i), Size: size}
	}
	return tr.keys.Write(tr.Nodes[0], 200, changes)
}

// checkNothingWrong reads all keys. Each must have its value or give an error.
func (tr *diskTrial) checkNothingWrong(when string) {
	tr.T.Helper()
	v := tr.keys.Judge(tr.Nodes[0])
	if len(v.Wrong) > 0 {
		tr.T.Errorf("%s: %v", when, v)
	}
	if len(v.Refused) > 0 {
		tr.note("%d errors %s", len(v.Refused), when)
	}
}

// checkNothingLost reads all keys until each has its value. A wrong answer is final.
func (tr *diskTrial) checkNothingLost(when string) {
	tr.T.Helper()
	rig.Eventually(tr.T, rig.Slow, when+", every key is served", func() error {
		v := tr.keys.Judge(tr.Nodes[0])
		if len(v.Wrong) > 0 {
			tr.T.Fatalf("%s: %v", when, v)
		}
		if len(v.Refused) > 0 {
			return fmt.Errorf("%v", v)
		}
		return nil
	})
}

// ended reports whether the victim's process is gone.
func (tr *diskTrial) ended() bool {
	_, running := tr.victim.Running()
	return !running
}

func (tr *diskTrial) ready() bool {
	ready, _ := tr.victim.Readyz()
	return ready
}

// end stops the victim in order or kills it. After a fault, it need not exit with 0.
func (tr *diskTrial) end(orderly bool) {
	switch {
	case tr.ended():
		tr.note("the node ended")
	case orderly:
		_ = tr.victim.End(syscall.SIGTERM, rig.Slow)
	}
	tr.victim.Kill()
}

// files lists the victim's files that match a pattern.
func (tr *diskTrial) files(pattern string) []string {
	names, err := filepath.Glob(filepath.Join(tr.victim.Data, pattern))
	tr.must(err)
	return names
}

// gone returns a condition that holds once one of the files that now match the pattern has been removed.
func (tr *diskTrial) gone(pattern string) func() bool {
	names := tr.files(pattern)
	return func() bool {
		for _, name := range names {
			if _, err := os.Stat(name); os.IsNotExist(err) {
				return true
			}
		}
		return false
	}
}

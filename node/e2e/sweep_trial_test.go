//go:build linux && (amd64 || arm64)

package e2e

import (
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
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
	slots    chan struct{}
	prepared sync.Map // *diskImage to *preparedImage
	finished atomic.Int64
	failed   atomic.Int64
	skipped  atomic.Int64
}

func newDiskSweep(t *testing.T, nodes int) *diskSweep {
	wanted(t)
	s := &diskSweep{t: t, dir: t.TempDir(), nodes: nodes, slots: make(chan struct{}, 2*concurrentTrials/(nodes+1))}
	var err error
	if s.hasty, err = buildHasty(s.dir); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		t.Logf("%d trials ran, and %d failed; %d more had no fault injected",
			s.finished.Load(), s.failed.Load(), s.skipped.Load())
	})
	return s
}

// run runs a trial as a subtest of t once a slot is free. It may be called concurrently.
func (s *diskSweep) run(t *testing.T, name string, body func(*diskTrial)) {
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
				t.Logf("again: KAI_E2E=1 go test ./node/e2e -count=1 -v -run '^%s$'",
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
	*cluster
	sweep  *diskSweep
	keys   *keyLedger
	victim *node
	peers  []*node  // the other nodes of the image
	rounds int      // of churn
	story  []string // what the node did
	// newCluster is set once an empty single node has replaced that of the image.
	newCluster bool
	// saved is what the newest snapshot has, or nil without one.
	saved *keyLedger
}

func (s *diskSweep) newTrial(t *testing.T) *diskTrial { return s.newTrialOf(t, s.nodes) }

func (s *diskSweep) newTrialOf(t *testing.T, nodes int) *diskTrial {
	c := prepare(t, nodes, sweepSettings...)
	var seeds []string
	for _, n := range c.nodes {
		seeds = append(seeds, n.gossip())
	}
	tr := &diskTrial{cluster: c, sweep: s, keys: newKeyLedger(), victim: c.nodes[0]}
	tr.setOnAll("KAI_DISCOVERY=static:"+strings.Join(seeds, ","), fmt.Sprint("KAI_BOOTSTRAP_EXPECT=", nodes),
		fmt.Sprintf("KAI_QUORUM=%d:%[2]d:%[2]d", s.nodes, s.nodes/2+1))
	if nodes > 1 {
		tr.peers = c.nodes[1:]
	}
	return tr
}

// setOnAll adds settings for the next start of each node.
func (tr *diskTrial) setOnAll(env ...string) {
	for _, n := range tr.nodes {
		n.env = slices.Concat(n.env, env)
	}
}

// replicas is the number of copies of all partitions together.
func (tr *diskTrial) replicas() int { return tr.sweep.nodes * sweepPartitions }

func (tr *diskTrial) launchPeers() {
	for _, n := range tr.peers {
		tr.mustLaunch(n)
	}
}

func (tr *diskTrial) killAll() {
	for _, n := range tr.nodes {
		n.kill()
	}
}

func (tr *diskTrial) note(format string, a ...any) {
	tr.story = append(tr.story, fmt.Sprintf(format, a...))
}

func (tr *diskTrial) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.t.Fatal(err)
	}
}

// copyTree copies the content of a directory, with its times. Zeros become holes, which makes log segments cheap.
func copyTree(from, to string) error { return runQuietly("cp", "-a", "--sparse=always", from+"/.", to) }

func runQuietly(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}

// faultyLog sends the victim's log to a file of its own, in which a crash does not fail the test: a node may end in any
// way when its disk fails. The returned function switches back.
func (tr *diskTrial) faultyLog() (restore func()) {
	n, healthy := tr.victim, tr.victim.log
	faulty := &node{log: filepath.Join(tr.dir, "faulty.log")}
	n.log = faulty.log
	tr.t.Cleanup(func() {
		if n.log = healthy; tr.t.Failed() {
			tr.t.Logf("---- log of node %s with the fault\n%s", n.name, faulty.tail(25))
		}
	})
	return func() { n.log = healthy }
}

// churnKeys is the number of keys that churn changes.
const churnKeys = 600

// churn overwrites, deletes and touches a part of the keys. Every fifth value is large enough for a blob file.
func (tr *diskTrial) churn() error {
	var changes []keyChange
	for i := range churnKeys {
		key := fmt.Sprint("key-", i)
		_, known := tr.keys.keys[key]
		draw := crc32.ChecksumIEEE(fmt.Append(nil, key, "/", tr.keys.writes, "/", tr.rounds)) % 100
		switch size := []int{30, 300, 1500, 3000, 9000}[i%5]; {
		case !known || draw < 15:
			changes = append(changes, keyChange{"set", key, size})
		case draw < 20:
			changes = append(changes, keyChange{verb: "delete", key: key})
		case draw < 25:
			changes = append(changes, keyChange{verb: "touch", key: key})
		}
	}
	tr.rounds++
	return tr.keys.write(tr.nodes[0], 25, changes)
}

// setAll sets count keys with a common prefix, in deep pipelines.
func (tr *diskTrial) setAll(prefix string, count, size int) error {
	changes := make([]keyChange, count)
	for i := range changes {
		changes[i] = keyChange{"set", fmt.Sprint(prefix, i), size}
	}
	return tr.keys.write(tr.nodes[0], 200, changes)
}

// checkNothingWrong reads all keys. Each must have its value or give an error.
func (tr *diskTrial) checkNothingWrong(when string) {
	tr.t.Helper()
	v := tr.keys.judge(tr.nodes[0])
	if len(v.wrong) > 0 {
		tr.t.Errorf("%s: %v", when, v)
	}
	if len(v.refused) > 0 {
		tr.note("%d errors %s", len(v.refused), when)
	}
}

// checkNothingLost reads all keys until each has its value. A wrong answer is final.
func (tr *diskTrial) checkNothingLost(when string) {
	tr.t.Helper()
	eventually(tr.t, slow, when+", every key is served", func() error {
		v := tr.keys.judge(tr.nodes[0])
		if len(v.wrong) > 0 {
			tr.t.Fatalf("%s: %v", when, v)
		}
		if len(v.refused) > 0 {
			return fmt.Errorf("%v", v)
		}
		return nil
	})
}

// ended reports whether the victim's process is gone.
func (tr *diskTrial) ended() bool {
	_, running := tr.victim.running()
	return !running
}

func (tr *diskTrial) ready() bool {
	ready, _ := tr.victim.readyz()
	return ready
}

// end stops the victim in order or kills it. After a fault, it need not exit with 0.
func (tr *diskTrial) end(orderly bool) {
	switch {
	case tr.ended():
		tr.note("the node ended")
	case orderly:
		_ = tr.victim.end(syscall.SIGTERM, slow)
	}
	tr.victim.kill()
}

// files lists the victim's files that match a pattern.
func (tr *diskTrial) files(pattern string) []string {
	names, err := filepath.Glob(filepath.Join(tr.victim.data, pattern))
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

// within polls a condition, and reports whether it held within the limit.
func within(limit time.Duration, holds func() bool) bool {
	for end := time.Now().Add(limit); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

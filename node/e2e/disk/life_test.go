//go:build linux && (amd64 || arm64)

package disk

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// hastyEdits make a build do within seconds what a node does within a day. No setting can.
var hastyEdits = map[string][][2]string{
	"../internal/storage/store/options.go": {{"&o.VerifyEvery, 24*time.Hour", "&o.VerifyEvery, time.Second"}},
	"../internal/storage/store/blob_collect.go": {
		{"collectEvery = 5 * time.Second", "collectEvery = time.Second / 4"},
		{"collectIdle = time.Minute", "collectIdle = time.Second / 2"},
	},
	"../internal/storage/badgertable/options.go": {{"WithNumLevelZeroTables(o.level0Tables())",
		"WithNumLevelZeroTables(1)"}},
}

// buildHasty builds the checkout with hastyEdits in dir, unless KAI_E2E_HASTY_BIN names such a binary.
func buildHasty(dir string) (bin string, err error) {
	if bin = os.Getenv("KAI_E2E_HASTY_BIN"); bin != "" {
		return bin, nil
	}
	replace := map[string]string{}
	for name, edits := range hastyEdits {
		content, err := os.ReadFile(name)
		if err != nil {
			return "", err
		}
		source := string(content)
		for _, edit := range edits {
			if strings.Count(source, edit[0]) != 1 {
				return "", fmt.Errorf("%s must contain %q once; update hastyEdits", name, edit[0])
			}
			source = strings.Replace(source, edit[0], edit[1], 1)
		}
		replace[name] = filepath.Join(dir, fmt.Sprint("hasty", len(replace), ".go"))
		if err := os.WriteFile(replace[name], []byte(source), 0o600); err != nil {
			return "", err
		}
	}
	bin, overlay := filepath.Join(dir, "kai-hasty"), filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err == nil {
		err = os.WriteFile(overlay, text, 0o600)
	}
	if err == nil {
		err = rig.RunQuietly("go", "build", "-overlay", overlay, "-o", bin, "kai/node/cmd/kai")
	}
	return bin, err
}

// liveOn takes a repaired node through everything that could meet a trace of its fault: writes, a compaction, the
// daily check, a collection, a snapshot and a restart. It may lose nothing more.
func (tr *diskTrial) liveOn() {
	n := tr.victim
	rig.Eventually(tr.T, rig.Slow, "after the repair, writes succeed", tr.churn)
	tr.must(tr.setAll("life-", 40, 9000))
	tr.stopWithTableInLevel0() // this also leaves a blob file
	compacted, collected := tr.gone("table/*.sst"), tr.gone("blobs/*.blob")

	bucket := tr.addBucket()
	n.Bin = tr.sweep.hasty
	tr.must(tr.Revive())
	tr.MustBeReady()
	tr.mustHappen("a compaction", compacted)
	tr.awaitDailyCheck()
	rig.Eventually(tr.T, rig.Slow, "large values are overwritten", tr.shrinkLargeValues)
	tr.mustHappen("a collection", collected)
	tr.awaitDailyCheck()
	tr.MustKai("backup", "create", "--admin", n.Admin(), "--url", bucket)

	n.Kill()
	n.Bin = ""
	tr.MustStart(n)
	tr.checkNothingLost("after living on")
	tr.note("it lives on")
}

// stopWithTableInLevel0 stops the victim in order, and leaves the hasty build something to compact.
//
// A stop flushes one table. If that makes level 0 due, Badger may compact all of it before the process ends. This
// happens after a full disk, on which the node flushes many memtables to return space. The next stop then leaves one.
func (tr *diskTrial) stopWithTableInLevel0() {
	compacted := tr.gone("table/*.sst")
	tr.must(tr.victim.End(syscall.SIGTERM, rig.Slow))
	if compacted() {
		tr.note("a stop has compacted level 0")
		tr.session(func() error { return nil })
	}
}

// addBucket gives the nodes a bucket, unless they have one, and returns its URL. It stops those that need a restart.
func (tr *diskTrial) addBucket() (url string) {
	dir := filepath.Join(tr.Dir, "bucket")
	url = "file://" + dir
	if slices.Contains(tr.victim.Env, "KAI_BACKUP_URL="+url) {
		return url
	}
	tr.must(os.MkdirAll(dir, 0o750))
	if !tr.newCluster { // the image's cluster is registered there
		tr.must(rig.CopyTree(filepath.Join(tr.sweep.imageDir(stoppedImage), "bucket"), dir))
	}
	tr.killAll()
	tr.setOnAll("KAI_BACKUP_URL="+url, "KAI_BACKUP_INTERVAL=0", "KAI_HIBERNATE=false") // the disk is the only source
	return url
}

func (tr *diskTrial) mustHappen(what string, done func() bool) {
	tr.T.Helper()
	if !rig.Within(rig.Slow, func() bool { return done() || tr.ended() }) || tr.ended() {
		tr.T.Fatalf("after the repair, the node does not complete %s", what)
	}
}

func (tr *diskTrial) awaitDailyCheck() {
	tr.T.Helper()
	checks := func() int { return strings.Count(tr.lastRun(), "store_table_verified") }
	before := checks()
	tr.mustHappen("the daily check", func() bool { return checks() > before })
}

// shrinkLargeValues turns most of each blob file into garbage, and leaves some records for the collector to move.
func (tr *diskTrial) shrinkLargeValues() error {
	var changes []judge.Change
	for _, key := range tr.keys.Keys("") {
		value, _ := tr.keys.Acknowledged(key)
		if spared := value.Size < 10_000 && value.Write%11 == 0; value.Size > tableValue && !spared {
			changes = append(changes, judge.Change{Verb: "set", Key: key, Size: 30})
		}
	}
	return tr.keys.Write(tr.Nodes[0], 200, changes)
}

//go:build linux && (amd64 || arm64)

package disk

import (
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// diskImage is a data directory that a sweep prepares once, with the binary under test, and copies for each trial.
type diskImage struct {
	name  string
	from  *diskImage       // nil: an empty directory
	build func(*diskTrial) // leaves the node stopped
	// empty images have their records only in a bucket, which a single node has written.
	empty bool
}

// restore gives the trial's nodes a copy of the image, and the trial its ledger. It starts the peers that have data.
func (tr *diskTrial) restore(image *diskImage) {
	tr.T.Helper()
	dir := tr.sweep.imageDir(image)
	once, _ := tr.sweep.prepared.LoadOrStore(image, new(preparedImage))
	p := once.(*preparedImage)
	p.once.Do(func() {
		nodes := tr.sweep.nodes
		if image.empty {
			nodes = 1
		}
		builder := tr.sweep.newTrialOf(tr.T, nodes)
		if image.from != nil {
			builder.restore(image.from)
		}
		image.build(builder)
		builder.killAll()
		builder.must(rig.CopyTree(builder.Dir, dir))
		p.keys = builder.keys
	})
	if p.keys == nil {
		tr.T.Fatalf("the data directory %q could not be prepared; the first trial that needed it says why", image.name)
	}
	tr.keys = p.keys.Clone()
	tr.must(rig.CopyTree(filepath.Join(dir, tr.Nodes[0].Name), tr.Nodes[0].Data))
	if !image.empty {
		for _, n := range tr.peers {
			tr.must(rig.CopyTree(filepath.Join(dir, n.Name), n.Data))
		}
		tr.launchPeers()
	}
}

type preparedImage struct {
	once sync.Once
	keys *judge.Ledger // nil if the preparation has failed
}

func (s *diskSweep) imageDir(image *diskImage) string { return filepath.Join(s.dir, image.name) }

// session starts the node, writes, and stops it in order. The stop flushes a memtable.
func (tr *diskTrial) session(write func() error) {
	tr.T.Helper()
	tr.MustStart(tr.victim)
	tr.must(write())
	tr.must(tr.victim.End(syscall.SIGTERM, rig.Slow))
}

// useBucket has the node hibernate to, and resume from, a bucket in the trial's directory.
func (tr *diskTrial) useBucket() (dir string) {
	dir = filepath.Join(tr.Dir, "bucket")
	tr.must(os.MkdirAll(dir, 0o750))
	tr.setOnAll("KAI_HIBERNATE=true", "KAI_BACKUP_URL=file://"+dir, "KAI_BACKUP_INTERVAL=0")
	return dir
}

// restoreBucket is for a trial that has restored hibernatedImage or sealedImage. It starts the peers.
func (tr *diskTrial) restoreBucket(image *diskImage) {
	tr.must(rig.CopyTree(filepath.Join(tr.sweep.imageDir(image), "bucket"), tr.useBucket()))
	tr.launchPeers()
}

// hibernatedImage is an empty directory, beside the bucket of a hibernated cluster.
var hibernatedImage = &diskImage{name: "hibernated", empty: true, build: func(tr *diskTrial) {
	tr.useBucket()
	tr.session(func() error {
		tr.must(tr.setAll("kept-", 300, 3500)) // without these, churn would have the base files dissolved
		tr.must(tr.churn())
		return tr.churn()
	})
	tr.must(os.RemoveAll(tr.victim.Data))
	tr.must(os.Mkdir(tr.victim.Data, 0o750))
}}

// sealedImage is the same with a sealed cluster, from which an empty node starts the next one at once.
var sealedImage = &diskImage{name: "sealed", empty: true, from: hibernatedImage, build: func(tr *diskTrial) {
	tr.restoreBucket(hibernatedImage)
	tr.session(func() error {
		bucket := "file://" + tr.useBucket()
		tr.MustKai("backup", "seal", "--confirm", "e2e", "--admin", tr.victim.Admin(), "--url", bucket)
		return nil
	})
	tr.must(os.RemoveAll(tr.victim.Data))
	tr.must(os.Mkdir(tr.victim.Data, 0o750))
}}

// stoppedImage has records in base files, blob files and two table files. Some keys have a version in each.
var stoppedImage = &diskImage{name: "stopped", from: hibernatedImage, build: func(tr *diskTrial) {
	withoutBucket := tr.victim.Env
	tr.restoreBucket(hibernatedImage)
	tr.MustStart(tr.victim)
	tr.checkNothingLost("after the resume")
	tr.MustBeReady()
	rig.Eventually(tr.T, rig.Slow, "every node has its partitions", func() error { return tr.Balanced(tr.replicas()) })
	tr.killAll()
	for _, n := range tr.Nodes {
		n.Env = withoutBucket
	}
	tr.launchPeers()
	tr.session(tr.churn)
	tr.keepOlderCopy()
	tr.session(tr.churn)
}}

// killedImage also has records in a memtable's log, and others only in the commit log.
var killedImage = &diskImage{name: "killed", from: stoppedImage, build: func(tr *diskTrial) {
	for run := range 2 {
		tr.MustStart(tr.victim)
		tr.must(tr.churn())
		if run == 0 {
			tr.victim.Kill()
		}
	}
	tr.keepOlderCopy()
	tr.must(tr.churn())
	tr.awaitLogEnd()
	tr.victim.Kill()
}}

// awaitLogEnd waits until the node has noted the end of its log once more. An older copy of a log is found only by
// that note, which follows the writes within a second. Releases up to 0.4.0 write none.
func (tr *diskTrial) awaitLogEnd() {
	name, since := filepath.Join(tr.victim.Data, "log-end"), time.Now()
	tr.must(tr.setAll("last-", 1, 30))
	rig.Within(rig.Slow, func() bool {
		note, err := os.Stat(name)
		return err == nil && note.ModTime().After(since) || err != nil && time.Since(since) > 5*time.Second
	})
}

// keepOlderCopy copies the data directory as it is now, and returns the copy's path.
func (tr *diskTrial) keepOlderCopy() string {
	older := filepath.Join(tr.Dir, "older")
	tr.victim.Pause()
	err := rig.CopyTree(tr.victim.Data, older)
	tr.victim.Resume()
	tr.must(err)
	if !tr.ended() { // after a long pause, a node refuses the writes that may have waited for it
		rig.Eventually(tr.T, rig.Slow, "the node takes writes again", func() error { return tr.setAll("last-", 1, 30) })
	}
	return older
}

// compactableImage has so many tables in level 0 that the next start compacts them, into several files.
var compactableImage = &diskImage{name: "compactable", from: stoppedImage, build: func(tr *diskTrial) {
	const level0Tables = 12
	for len(tr.files("table/*.sst")) < level0Tables-1 {
		tr.session(func() error {
			tr.must(tr.churn())
			return tr.setAll("table-"+filepath.Base(tr.files("log/*.log")[0])+"-", 100, 3000)
		})
	}
	// The stop that flushes the last table races with Badger's compactor. If that wins, the session is undone.
	before := filepath.Join(tr.T.TempDir(), "before")
	tr.killAll()
	tr.must(rig.CopyTree(tr.Dir, before))
	built := rig.Within(2*rig.Slow, func() bool {
		tr.killAll()
		for _, n := range tr.Nodes {
			tr.must(os.RemoveAll(n.Data))
			tr.must(rig.CopyTree(filepath.Join(before, n.Name), n.Data))
		}
		tr.launchPeers()
		compacted := tr.gone("table/*.sst")
		tr.session(func() error { return tr.setAll("table-last-", 100, 3000) })
		return !compacted()
	})
	if n := len(tr.files("table/*.sst")); !built || n != level0Tables {
		tr.T.Fatalf("the image has %d table files, and needs %d in level 0", n, level0Tables)
	}
}}

// blobGarbageImage has a blob file that is mostly garbage once the log has been replayed.
var blobGarbageImage = &diskImage{name: "blob-garbage", from: stoppedImage, build: func(tr *diskTrial) {
	tr.session(func() error { return tr.setAll("blob-", 200, 9000) })
	tr.MustStart(tr.victim)
	tr.must(tr.setAll("blob-", 170, 30))
	tr.victim.Kill()
}}

// baseGarbageImage has base files that are mostly garbage once the log has been replayed.
var baseGarbageImage = &diskImage{name: "base-garbage", from: stoppedImage, build: func(tr *diskTrial) {
	tr.MustStart(tr.victim)
	tr.must(tr.setAll("kept-", 280, 30))
	tr.victim.Kill()
}}

// tableGarbageImage has a table in two levels, most of which is overwritten values.
var tableGarbageImage = &diskImage{name: "table-garbage", from: compactableImage, build: func(tr *diskTrial) {
	compacted := tr.gone("table/*.sst")
	tr.session(func() error {
		if !rig.Within(rig.Slow, compacted) {
			tr.T.Fatal("level 0 was not compacted")
		}
		return tr.setAll("garbage-", 25_000, tableValue)
	})
	tr.session(func() error { return tr.setAll("garbage-", 24_500, 30) })
}}

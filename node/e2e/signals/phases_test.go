//go:build linux && (amd64 || arm64)

package signals

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// signalImage is a data directory with its bucket. A sweep prepares it once, with the binary under test.
type signalImage struct {
	name string
	from *signalImage // nil: an empty directory and an empty bucket
	// killAfter ends the name of the object after whose first write the node is killed. If it is empty, build stops
	// the node.
	killAfter string
	build     func(*signalTrial)
}

type preparedSignalImage struct {
	once    sync.Once
	objects map[string][]byte
	keys    *judge.Ledger // nil if the preparation has failed
}

// restore gives the trial a copy of the image.
func (tr *signalTrial) restore(image *signalImage) {
	tr.T.Helper()
	s, ctx := tr.sweep, tr.T.Context()
	dir := filepath.Join(s.dir, image.name)
	stored, _ := s.images.LoadOrStore(image, new(preparedSignalImage))
	p := stored.(*preparedSignalImage)
	p.once.Do(func() {
		kill := signalPoint{bucketRequest{"PUT", image.killAfter, 1}, true}
		builder := s.newTrial(rig.Prepare(tr.T, 1), image.from, signalFault{signalPoint: kill, signal: syscall.SIGKILL})
		builder.proxy.watch(true)
		image.build(builder)
		if image.killAfter != "" && builder.signalled.Load() == nil {
			tr.T.Fatalf("the node has not written %s: %v", image.killAfter, builder.proxy.requests())
		}
		builder.must(os.MkdirAll(builder.node.Data, 0o700))
		builder.must(rig.CopyTree(builder.node.Data, dir))
		objects, err := readObjects(ctx, s.bucket, builder.proxy.prefix)
		builder.must(err)
		p.objects, p.keys = objects, builder.keys
	})
	if p.keys == nil {
		tr.T.Fatalf("the image %q could not be prepared; the first trial that needed it says why", image.name)
	}
	tr.keys = p.keys.Clone()
	tr.must(rig.CopyTree(dir, tr.node.Data))
	tr.must(writeObjects(ctx, s.bucket, tr.proxy.prefix, p.objects))
}

// serveAndHibernate is a whole run of the node.
func (tr *signalTrial) serveAndHibernate() {
	tr.wake(logSettings...)
	tr.settle()
	tr.must(tr.write())
	tr.terminate()
	tr.awaitExit()
	if tr.signalled.Load() == nil && !strings.Contains(tr.node.Logged(), rig.HibernatedLine) {
		tr.T.Fatal("the node has not hibernated")
	}
}

func (tr *signalTrial) hibernateAndLoseDisk() {
	tr.serveAndHibernate()
	tr.must(os.RemoveAll(tr.node.Data))
}

var (
	// Empty disks, beside a hibernation with a snapshot and beside one that has only the log's tail.
	snapshotImage = &signalImage{name: "snapshot", build: (*signalTrial).hibernateAndLoseDisk}
	tailImage     = &signalImage{
		name: "tail", from: snapshotImage, killAfter: "clusters_N_hibernations_N_ENTERED",
		build: (*signalTrial).hibernateAndLoseDisk,
	}
	// The disk of a generation that started from a snapshot and has hibernated.
	suspendedImage = &signalImage{name: "suspended", from: snapshotImage, build: (*signalTrial).serveAndHibernate}
	// Disks whose node was killed: while it served, and just after it had registered a new or a resumed cluster.
	crashedImage = &signalImage{name: "crashed", from: suspendedImage, build: func(tr *signalTrial) {
		tr.wake()
		tr.node.Signal(syscall.SIGKILL)
		tr.awaitExit()
	}}
	registeredImage = &signalImage{name: "registered", killAfter: "clusters_N_FOUNDED", build: wakeAndDie}
	resumingImage   = &signalImage{
		name: "resuming", from: snapshotImage, killAfter: "clusters_N_FOUNDED", build: wakeAndDie,
	}
)

func wakeAndDie(tr *signalTrial) {
	tr.wake()
	tr.awaitExit()
}

// signalPhase is a part of a node's life. run returns when the phase is over or the signal has been sent.
type signalPhase struct {
	name string
	from *signalImage
	run  func(*signalTrial)
}

var signalPhases = []signalPhase{
	{"first-start", nil, startPhase},
	{"first-start-again", registeredImage, startPhase},
	{"restart", crashedImage, startPhase},
	{"wake-on-disk", suspendedImage, startPhase},
	{"wake-from-snapshot", snapshotImage, startPhase},
	{"wake-from-tail", tailImage, startPhase},
	{"wake-again", resumingImage, startPhase},
	{"hibernation", nil, hibernationPhase(logSettings...)},
	{"hibernation-without-log", nil, hibernationPhase()},
	{"idle-stop", nil, idleStopPhase},
}

// startPhase lasts until the waiting client has its replies.
func startPhase(tr *signalTrial) {
	tr.proxy.watch(true)
	tr.wake()
	if tr.fault.signal != 0 && tr.signalled.Load() == nil {
		tr.settle() // a request of a background task may come later than in the run that listed it
	}
	if !tr.proxy.watch(false) {
		tr.terminate()
	}
}

// hibernationPhase begins with a SIGTERM, so the trial's signal is the second one.
func hibernationPhase(env ...string) func(*signalTrial) {
	return func(tr *signalTrial) {
		tr.wake(env...)
		tr.settle()
		tr.must(tr.write())
		tr.proxy.watch(true)
		tr.terminate()
	}
}

func idleStopPhase(tr *signalTrial) {
	tr.wake(append([]string{"KAI_IDLE_STOP=2s"}, logSettings...)...)
	tr.settle()
	tr.must(tr.write())
	tr.proxy.watch(true)
}

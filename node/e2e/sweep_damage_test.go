//go:build linux && (amd64 || arm64)

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"
)

// damagedFile is the subject of a damage.
type damagedFile struct {
	path    string
	earlier []string // where an earlier state of the file may be, and the oldest file of its kind

	// These are set by damages.
	content []byte // without the zeros at its end
	older   string // the first of earlier that differs from the file
}

// fileDamages change a file in place, except for those that remove or replace it.
var fileDamages = map[string]func(damagedFile) error{
	"emptied": func(f damagedFile) error { return os.Truncate(f.path, 0) },
	"cut":     func(f damagedFile) error { return os.Truncate(f.path, int64(len(f.content)*2/3)) },
	"flipped": func(f damagedFile) error {
		// These are spread over the content, but spare the beginning and the end, whose damage is the easiest to find.
		var err error
		for part := 2; part < 14; part++ {
			at := len(f.content) * part / 16
			err = errors.Join(err, overwrite(f.path, at, []byte{f.content[at] ^ 1<<(part%8)}))
		}
		return err
	},
	"zeroed": func(f damagedFile) error {
		return overwrite(f.path, len(f.content)/2, make([]byte, min(4096, len(f.content)/4+1)))
	},
	"removed": func(f damagedFile) error { return os.RemoveAll(f.path) },
	"older": func(f damagedFile) error {
		return errors.Join(os.RemoveAll(f.path), runQuietly("cp", "-a", f.older, f.path))
	},
}

func overwrite(path string, at int, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, int64(at))
	return errors.Join(err, f.Close())
}

// damageState is what the node does when a file is damaged.
type damageState struct {
	name    string
	image   *diskImage
	running bool
	orderly bool     // whether the first run with the damage ends with a stop, or with a kill
	kinds   []string // of the files to damage; nil: all
	// snapshot gives the node a bucket with a snapshot, so that its advice includes a restore.
	snapshot bool
}

var damageStates = []*damageState{
	{name: "stopped", image: stoppedImage, orderly: true},
	{name: "killed", image: killedImage},
	{name: "running-then-stopped", image: killedImage, running: true, orderly: true},
	{name: "running-then-killed", image: killedImage, running: true},
	// The records of a dissolved base file reach the table without passing the log.
	{name: "dissolved", image: baseGarbageImage, running: true, kinds: []string{"mem", "log"}},
	// A compaction must not turn damaged input into output with valid checksums.
	{name: "before-compaction", image: compactableImage, orderly: true, kinds: []string{"sst"}},
	{name: "with-snapshot", image: stoppedImage, snapshot: true, kinds: []string{"sst", "blob", "base"}},
}

// reach brings the node into a state, and returns the files to damage by their kinds.
func (tr *diskTrial) reach(state *damageState) map[string]damagedFile {
	tr.victim.env = append(tr.victim.env, "KAI_DRAIN_TIMEOUT=0s")
	tr.restore(state.image)
	image := tr.sweep.imageDir(state.image)
	older := filepath.Join(image, "older")
	if state.snapshot {
		bucket := tr.addBucket()
		tr.must(tr.revive())
		tr.mustBeReady()
		tr.mustKai("backup", "create", "--admin", tr.victim.admin(), "--url", bucket)
		tr.saved = tr.keys.clone()
		tr.must(tr.setAll("later-", 40, 30))
		tr.must(tr.churn())
		tr.victim.kill()
	}
	if state.running {
		dissolved := tr.gone("base/*.base")
		tr.mustStart(tr.victim)
		settled := func() bool {
			return len(tr.files("table/*.mem")) == 1 && (state.image != baseGarbageImage || dissolved())
		}
		if !within(slow, settled) {
			tr.t.Fatal("the work that follows a start has not ended")
		}
		tr.must(tr.churn())
		older = tr.keepOlderCopy()
		tr.must(tr.churn())
		tr.awaitLogEnd()
	}
	byKind := map[string][]string{}
	tr.must(fs.WalkDir(os.DirFS(tr.victim.data), ".", func(file string, _ fs.DirEntry, err error) error {
		if kind := fileKind(file); file != "." && (state.kinds == nil || slices.Contains(state.kinds, kind)) {
			byKind[kind] = append(byKind[kind], file)
		}
		return err
	}))
	targets := map[string]damagedFile{}
	for kind, files := range byKind {
		file := files[len(files)-1]
		if kind == "log" { // the last segment is the empty one that follows the current one
			file = files[0]
		}
		targets[kind] = damagedFile{
			path: filepath.Join(tr.victim.data, file),
			earlier: []string{
				filepath.Join(older, file), filepath.Join(image, tr.victim.name, file),
				filepath.Join(tr.victim.data, files[0]),
			},
		}
	}
	return targets
}

// damages returns the names of the damages that would change the file.
func (f *damagedFile) damages() []string {
	names := []string{"removed"}
	content, _ := os.ReadFile(f.path) // a directory has none
	if f.content = bytes.TrimRight(content, "\x00"); len(f.content) > 0 {
		names = append(names, "emptied", "cut", "flipped", "zeroed")
	}
	for _, other := range f.earlier {
		if _, err := os.Stat(other); err == nil && runQuietly("diff", "--recursive", "--brief", f.path, other) != nil {
			f.older = other
			return append(names, "older")
		}
	}
	return names
}

// damage plays one damage. The node may refuse to start or give errors, because a record's only copy may be gone.
// Its advice must then lead to a node that lives on.
func (tr *diskTrial) damage(state *damageState, kind, how string) {
	healthyLog := tr.faultyLog()
	file, found := tr.reach(state)[kind]
	if !found || !slices.Contains(file.damages(), how) {
		if found && state.running && how == "older" {
			tr.t.Skip("SKIPPED: the file did not change in this run")
		}
		tr.t.Fatalf("there is no file of the kind %s that can be %s", kind, how)
	}
	compacted := tr.gone("table/*.sst")
	tr.must(fileDamages[how](file))
	if !state.running && tr.peers == nil {
		tr.note("an export loses %d records", tr.exportDirectory(tr.victim.data).lost)
	}
	// A start may change the files, so a refusal must also hold at the next one.
	for run, orderly := range []bool{state.orderly, false} {
		when := []string{"with the damage", "after a restart"}[run]
		if run > 0 || !state.running {
			tr.mustLaunch(tr.victim)
			tr.awaitOutcomeOfStart()
		}
		if run == 0 && state.image == compactableImage {
			within(aftermath, func() bool { return tr.ended() || compacted() })
		}
		if tr.ended() {
			tr.note("the node ends %s", when)
			tr.victim.kill()
			continue
		}
		tr.checkNothingWrong(when)
		if run == 0 {
			_ = tr.churn() // the ledger knows which writes have failed
			tr.checkNothingWrong(when + " and further writes")
		}
		tr.end(orderly)
	}
	tr.followAdvice()
	healthyLog()
	tr.liveOn()
}

// awaitOutcomeOfStart waits until the node is ready, has ended, or has been reporting for a while that it is not ready.
func (tr *diskTrial) awaitOutcomeOfStart() {
	var answering time.Time
	decided := within(slow, func() bool {
		if _, err := tr.victim.status(); err == nil && answering.IsZero() {
			answering = time.Now()
		}
		return tr.ended() || tr.ready() || !answering.IsZero() && time.Since(answering) > aftermath
	})
	if !decided {
		tr.victim.signal(syscall.SIGQUIT) // for the stacks in its log
		within(slow, tr.ended)
		tr.t.Fatal("the node neither starts nor ends")
	}
}

// TestDiskSweepDamage damages each kind of file and directory that the node has, in each way and each state.
func TestDiskSweepDamage(t *testing.T) { sweepDamage(t, 1) }

func TestDiskSweepOnThreeDamage(t *testing.T) { sweepDamage(t, 3) }

func sweepDamage(t *testing.T, nodes int) {
	s := newDiskSweep(t, nodes)
	var states sync.WaitGroup
	for _, state := range damageStates {
		states.Go(func() {
			t.Run(state.name, func(t *testing.T) {
				survey := s.newTrial(t)
				files := survey.reach(state)
				survey.killAll()
				var trials sync.WaitGroup
				for _, kind := range slices.Sorted(maps.Keys(files)) {
					file := files[kind]
					for _, how := range file.damages() {
						trials.Go(func() {
							s.run(t, fmt.Sprint(kind, "-", how), func(tr *diskTrial) { tr.damage(state, kind, how) })
						})
					}
				}
				trials.Wait()
			})
		})
	}
	states.Wait()
}

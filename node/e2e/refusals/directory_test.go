//go:build linux

package refusals

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/cluster"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/rig"
	"kai/node/internal/test/storagetest"
)

// damage leaves a stopped node unable to start, although all its records are still readable.
type damage struct {
	name string
	// file is set if a copy of that file repairs the damage.
	file  string
	says  phrases
	apply func(*scene)
}

var damages = []damage{
	{"cut identity", "node.json", says(" is damaged: "), func(s *scene) {
		s.Check(os.Truncate(s.path("node.json"), 20))
	}},
	{"changed identity", "node.json", says("it fails its checksum"), func(s *scene) {
		rig.ReplaceFile(s.T, s.path("node.json"), strings.Replace(read(s.T, s.path("node.json")), "boot", "boat", 1))
	}},
	{"missing identity", "node.json", says("the data directory lost its identity"), func(s *scene) {
		s.Check(os.Remove(s.path("node.json")))
	}},
	{"short id", "node.json", says("holds no valid node id"), func(s *scene) {
		s.editUnchecked("node.json", `("node_id": ").`, "$1")
	}},
	{"changed id", "node.json", says("they give this node the ids"), func(s *scene) {
		s.editUnchecked("node.json", `("node_id": ").`, "${1}x")
	}},
	{"missing founding", "founding.json", says("is missing or names no cluster"), func(s *scene) {
		s.Check(os.Remove(s.path("founding.json")))
	}},
	{"invalid founding", "founding.json", says("invalid bootstrap record on disk"), func(s *scene) {
		s.editUnchecked("founding.json", `(?i)("vnodes": )\d+`, "${1}0")
	}},
	{"invalid vote", "founding.json", says("invalid bootstrap vote on disk"), func(s *scene) {
		s.editUnchecked("founding.json", `\}\s*$`, `, "vote": {}}`)
	}},
	{"missing manifest", "", says("Keep the data directory and all its files"), func(s *scene) {
		s.Check(os.Remove(s.path("table/MANIFEST")))
	}},
	{"unreadable registry", "", says("Unless space, permissions or memory are the cause"), func(s *scene) {
		s.Check(errors.Join(os.Remove(s.path("table/KEYREGISTRY")), os.Mkdir(s.path("table/KEYREGISTRY"), 0o750)))
	}},
	{"missing log", "", says("commit log corrupt", "is missing"), func(s *scene) {
		s.Check(os.Remove(s.crash()))
	}},
	{"overwritten log", "", says("its header is damaged"), func(s *scene) {
		s.Check(rig.Overwrite(s.crash(), 0, []byte("overwritten")))
	}},
	{"misnamed log", "", says("its header belongs to segment"), func(s *scene) {
		s.editLogHeader(s.crash(), 16, 99)
	}},
	{"cut log", "", says(" bytes instead of "), func(s *scene) {
		s.Check(os.Truncate(s.crash(), 1<<20))
	}},
}

// editUnchecked changes a JSON file and removes its checksum, which releases up to 0.5.0 did not write.
func (s *scene) editUnchecked(name, pattern, replacement string) {
	text := regexp.MustCompile(`"crc32": "\w+",`).ReplaceAllString(read(s.T, s.path(name)), "")
	find(s.T, text, "("+pattern+")")
	rig.ReplaceFile(s.T, s.path(name), regexp.MustCompile(pattern).ReplaceAllString(text, replacement))
}

// crash starts and kills s.node, so that its next start needs the log. It returns the path of the first segment.
func (s *scene) crash() string {
	s.MustStart(s.node)
	s.node.Kill()
	segments, err := filepath.Glob(s.path("log/*.log"))
	if len(segments) == 0 {
		s.T.Fatalf("the node has no log: %v", err)
	}
	return segments[0]
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// editLogHeader replaces a field of a segment's header, and returns its old value. See store/FORMAT.md.
func (s *scene) editLogHeader(segment string, offset int, value uint32) (old uint32) {
	header := []byte(read(s.T, segment)[:32])
	old = binary.LittleEndian.Uint32(header[offset:])
	binary.LittleEndian.PutUint32(header[offset:], value)
	s.Check(rig.Overwrite(segment, 0, binary.LittleEndian.AppendUint32(header, crc32.Checksum(header, castagnoli))))
	return old
}

// printed returns a command in backquotes from a message, with a directory and a file in place of DIR and FILE.
func (s *scene) printed(message, command, dir string) string {
	s.T.Helper()
	text := find(s.T, message, "`("+command+" [^`]+)`")
	return strings.NewReplacer("DIR", dir, "FILE", "saved.jsonl").Replace(text)
}

// export runs an export of a damaged directory. It may exit with 1, but only because it lists doubtful partitions.
func (s *scene) export(command string) {
	s.T.Helper()
	if output, err := s.shell(s.node, command); err != nil && !strings.Contains(output, "may be incomplete or stale") {
		s.T.Fatal(err)
	}
}

func TestStartOnADamagedSingleNode(t *testing.T) {
	rig.Wanted(t)
	for _, d := range damages {
		t.Run(d.name, func(t *testing.T) {
			s := stopped(t, 1)
			if d.file != "" {
				sound := read(t, s.path(d.file))
				s.MustStart(s.node) // the copy is not the latest
				s.write()
				s.stop()
				d.apply(s)
				s.Check(says("own file from a copy").check(s.refuses(1, d.says)))
				rig.ReplaceFile(t, s.path(d.file), sound)
				s.startsIntact()
				s.stop()
			}
			d.apply(s)
			message := s.refuses(1, d.says)
			s.export(s.printed(message, "kai export", s.moveAside()))
			s.MustStart(s.node)
			s.run(s.printed(message, "kai import", ""))
			s.intact()
		})
	}
}

// damageNamed returns an entry of damages.
func damageNamed(t *testing.T, name string) damage {
	for _, d := range damages {
		if d.name == name {
			return d
		}
	}
	t.Fatalf("there is no damage %q", name)
	return damage{}
}

// eachAdvice runs a test for one damage of each file whose advice, or the way to follow it, differs.
func eachAdvice(t *testing.T, test func(*testing.T, damage)) {
	rig.Wanted(t)
	for _, name := range []string{"cut identity", "missing founding", "missing log"} {
		t.Run(name, func(t *testing.T) { test(t, damageNamed(t, name)) })
	}
}

func TestStartOnADamagedReplica(t *testing.T) {
	eachAdvice(t, func(t *testing.T, d damage) {
		s := stopped(t, 3, replaceSoon)
		d.apply(s)
		s.Check(says(" aside").check(s.refuses(1, d.says)))
		s.moveAside()
		s.rejoinsEmpty()
	})
}

// TestStartOnADamagedNodeWithABackup has keys that were deleted after the snapshot, and must not come back.
func TestStartOnADamagedNodeWithABackup(t *testing.T) {
	eachAdvice(t, func(t *testing.T, d damage) {
		s := serving(t, 1, bucketIn(t.TempDir())...)
		s.run("kai backup create")
		s.write()
		s.crashAfterCheckpoint()
		d.apply(s)
		message := s.refuses(1, d.says)
		export := s.printed(message, "kai export", s.moveAside())
		merging := export + " " + find(t, message, "with a bucket, add `([^`]+)`")
		if d.file == "founding.json" {
			output, _ := s.shell(s.node, merging)
			s.Check(says("export without --snapshot", "with another KAI_CLUSTER").check(output))
			s.export(export)
			s.set("KAI_CLUSTER=another")
			s.MustStart(s.node)
		} else {
			s.export(merging)
			s.sealLost()
		}
		s.run(s.printed(message, "kai import", ""))
		s.intact()
	})
}

// crashAfterCheckpoint leaves all records in the table, but takes no final snapshot.
func (s *scene) crashAfterCheckpoint() {
	s.node.Kill()
	s.MustStart(s.node)
	s.node.Kill()
}

// withStore opens the store of the stopped s.node.
func (s *scene) withStore(use func(*store.Store)) {
	opened, err := storagetest.Open(store.Options{Dir: s.node.Data, Logger: slog.New(slog.DiscardHandler)})
	s.Check(err)
	ctx, cancel := context.WithCancel(s.T.Context())
	ended := make(chan error, 1)
	go func() { ended <- opened.Run(ctx) }()
	use(opened)
	cancel()
	s.Check(errors.Join(<-ended, opened.Close()))
}

// swapMeta replaces a value of the node's metadata, and returns a function that puts the old one back.
func (s *scene) swapMeta(name string, value []byte) (undo func()) {
	var old []byte
	s.withStore(func(opened *store.Store) {
		var err error
		old, err = opened.Meta(name)
		s.Check(errors.Join(err, cluster.PutMeta(s.T.Context(), opened, name, value)))
	})
	return func() { s.swapMeta(name, old) }
}

// swapState does the same for the row that has the table's format. See store/FORMAT.md.
func (s *scene) swapState(row []byte) (undo func()) {
	table, err := store.OpenBadger(store.Options{
		Dir: s.node.Data, Logger: slog.New(slog.DiscardHandler),
		TableMemoryBytes: 256 << 20, MemTableBytes: 16 << 20, MemTables: 2,
	})
	s.Check(err)
	old, _, err := table.Get(nil, []byte("sstate"))
	s.Check(errors.Join(err, table.Apply([]store.Row{{Key: []byte("sstate"), Value: row}}), table.Close()))
	return func() { s.swapState(old) }
}

// TestStartOnALaterFormat marks one part of a directory as a later release would. No such release exists, so taking the
// mark back stands for running it. That shows that the refusal has left the directory usable.
func TestStartOnALaterFormat(t *testing.T) {
	s := stopped(t, 1)
	for _, later := range []struct {
		says phrases
		mark func() (undo func())
	}{
		{says("but this build reads format"), func() func() {
			s.editUnchecked("node.json", `"format": 1`, `"format": 2`)
			return func() { s.editUnchecked("node.json", `"format": 2`, `"format": 1`) }
		}},
		{says("the table has format"), func() func() {
			const state = `{"known":99}`
			sum := crc32.Checksum([]byte("sstate"+state), castagnoli)
			return s.swapState(append(binary.LittleEndian.AppendUint32(nil, sum), state...))
		}},
		{slices.Concat(says("it has format"), says("; use the build that wrote it")), func() func() {
			segment := s.crash()
			old := s.editLogHeader(segment, 8, 99)
			return func() { s.editLogHeader(segment, 8, old) }
		}},
		{says("bytes on disk, want"), func() func() { return s.swapMeta("fence", make([]byte, 99)) }},
		{says("unknown seal state"), func() func() { return s.swapMeta("sealed", []byte("later")) }},
	} {
		undo := later.mark()
		message := s.refuses(1, later.says)
		if !strings.Contains(message, " that wrote it") || strings.Contains(message, "aside") {
			t.Errorf("the message must name the later build, and not give up the directory: %s", message)
		}
		undo()
		s.startsIntact()
		s.stop()
	}
}

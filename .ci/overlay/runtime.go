package main

import (
	_ "embed"
	"fmt"
	"go/version"
	"os"
	"path/filepath"
	"strings"
)

// fittingRelease is the Go release for which runtimeEdits were written. After adapting them to another, run the replay
// tests of both simulators, and then make seeds.
const fittingRelease = "go1.27"

//go:embed turns.go.txt
var turns string

// runtimeEdits make a testing/synctest bubble deterministic. Each old text must occur exactly once in its file.
var runtimeEdits = []struct{ file, old, new string }{
	// Goroutines take turns.
	{"runtime/synctest.go", "\tmu      mutex\n", "\tmu mutex; turns turns\n"},
	{"runtime/synctest.go", "\nvar bubbleGen ", turns + "\nvar bubbleGen "},
	{"runtime/synctest.go", "\tgp.bubble = bubble\n", "\tbubble.turns.begin(gp); gp.bubble = bubble\n"},
	{"runtime/synctest.go", "runqput(pp, bubble.main, true)",
		"if bubble.turns.on { bubble.turns.await(bubble.main) } else { runqput(pp, bubble.main, true) }"},
	{"runtime/proc.go", "\trunqput(mp.p.ptr(), gp, next)\n", "\tif t := replayed(gp); t != nil && " +
		"gp.waitreason.endsTurn() { t.await(gp) } else { runqput(mp.p.ptr(), gp, next) }\n"},
	{"runtime/proc.go", "\t\trunqput(pp, newg, true)\n",
		"\t\tif t := replayed(newg); t != nil { t.await(newg) } else { runqput(pp, newg, true) }\n"},
	{"runtime/proc.go", "\tbubble := gp.bubble\n\tif bubble != nil {\n\t\tbubble.incActive()",
		"\tbubble, endsTurn := gp.bubble, gp.waitreason.endsTurn()\n\tif bubble != nil {\n\t\tbubble.incActive()"},
	{"runtime/proc.go", "\t\tbubble.decActive()\n\t}\n\n\tschedule()",
		"\t\tbubble.decActive()\n\t\tif bubble.turns.on && endsTurn { bubble.turns.pass() }\n\t}\n\tschedule()"},
	{"runtime/proc.go", "\tgdestroy(gp)\n\tschedule()",
		"\tt := replayed(gp); gdestroy(gp); if t != nil { t.pass() }\n\tschedule()"},
	{"runtime/proc.go", "func gosched_m(gp *g) {\n", "func gosched_m(gp *g) { if t := replayed(gp); t != nil { " +
		"casgstatus(gp, _Grunning, _Grunnable); dropg(); t.await(gp); t.pass(); schedule() }\n"},
	// A mutex measures starvation in virtual time.
	{"runtime/sema.go", "func internal_sync_nanotime() int64 {\n",
		"func internal_sync_nanotime() int64 { if replayed(getg()) != nil { return getg().bubble.now }\n"},

	// One stream makes all choices: select, simultaneous timers, math/rand and crypto/rand.
	{"runtime/select.go", "j := cheaprandn(uint32(norder + 1))", "j := uint32(ReplayRand() % uint64(norder+1))"},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = uint32(ReplayRand())"},
	{"math/rand/rand.go", "runtime_rand runtime.rand", "runtime_rand runtime.ReplayRand"},
	{"math/rand/v2/rand.go", "runtime_rand runtime.rand", "runtime_rand runtime.ReplayRand"},
	{"crypto/rand/rand.go", "\t\"io\"\n", "\t\"io\"; \"runtime\"\n"},
	{"crypto/rand/rand.go", "var Reader io.Reader = rand.Reader\n", "var Reader io.Reader = replayReader{}; " +
		"type replayReader struct{}; func (replayReader) Read(b []byte) (int, error) { " +
		"if runtime.ReplayedBubble() == 0 { return rand.Reader.Read(b) }; " +
		"for i := range b { b[i] = byte(runtime.ReplayRand()) }; return len(b), nil }\n"},

	// Hashes, and so the order of maps, are the same in every process and do not depend on the processor's features.
	{"runtime/rand.go", "//go:linkname rand\nfunc rand() uint64 {", "//go:linkname realRand\nfunc realRand() uint64 {"},
	{"runtime/rand.go", "func maps_rand() uint64 {\n\treturn rand()", "func maps_rand() uint64 {\n\treturn hashRand()"},
	{"hash/maphash/maphash.go", "runtime_rand runtime.rand", "runtime_rand runtime.hashRand"},
	{"internal/runtime/maps/runtime_alg.go", "func AlgInit() {\n", "func AlgInit() { if true { " +
		"for i := range hashkey { hashkey[i] = uintptr(uint64(i+1) * 0x9e3779b97f4a7c15) }; return }\n"},
	// The names of temporary files stay random, since processes share a directory.
	{"os/tempfile.go", "runtime_rand runtime.rand", "runtime_rand runtime.realRand"},

	// A sync.Pool is empty at the start of a bubble, and the garbage collector does not empty it during one.
	{"sync/pool.go", "\tnoCopy noCopy\n", "\tnoCopy noCopy; bubble uint64; items []any\n"},
	{"sync/pool.go", "\nvar poolRaceHash ", "func (p *Pool) replayed() bool { id := runtime.ReplayedBubble(); " +
		"if id != 0 && id != p.bubble { p.bubble, p.items = id, nil }; return id != 0 }\nvar poolRaceHash "},
	{"sync/pool.go", "func (p *Pool) Put(x any) {\n",
		"func (p *Pool) Put(x any) { if x != nil && p.replayed() { p.items = append(p.items, x); return }\n"},
	{"sync/pool.go", "func (p *Pool) Get() any {\n", "func (p *Pool) Get() any { if p.replayed() { " +
		"if n := len(p.items) - 1; n >= 0 { x := p.items[n]; p.items[n] = nil; p.items = p.items[:n]; return x }; " +
		"if p.New == nil { return nil }; return p.New() }\n"},

	// A context cancels its children in the order of their creation, not of their addresses.
	{"context/context.go", "\t\"sync\"\n", "\t\"maps\"; \"slices\"; \"sync\"\n"},
	{"context/context.go", "\tchildren map[canceler]struct{} ", "\tborn int; children map[canceler]int "},
	{"context/context.go", "make(map[canceler]struct{})", "make(map[canceler]int)"},
	{"context/context.go", "p.children[child] = struct{}{}", "p.born++; p.children[child] = p.born"},
	{"context/context.go", "for child := range c.children {",
		"var children []canceler; if len(c.children) > 0 { children = slices.SortedFunc(maps.Keys(c.children), " +
			"func(a, b canceler) int { return c.children[a] - c.children[b] }) }; for _, child := range children {"},

	// A crash prints the command that replays it.
	{"runtime/panic.go", "func dopanic_m(gp *g, pc, sp uintptr, bubble *synctestBubble) bool {\n",
		"func dopanic_m(gp *g, pc, sp uintptr, bubble *synctestBubble) bool { " +
			"if replayed(gp) != nil { print(nextReplay.note, \"\\n\") }\n"},
}

// replayHook is added to package simtest if the runtime is edited.
const replayHook = `package simtest

import "runtime"

func init() { replayNextBubble = runtime.ReplayNextBubble }
`

// toolchain is the output of go env -json.
type toolchain struct{ GOROOT, GOVERSION, GOMODCACHE string }

// editRuntime returns the edited files of the standard library by their paths, or why the edits do not fit.
func editRuntime(t toolchain) (map[string]string, error) {
	if release, _, _ := strings.Cut(t.GOVERSION, " "); version.Lang(release) != fittingRelease {
		return nil, fmt.Errorf("the runtime's overlay is for %s, not %s", fittingRelease, t.GOVERSION)
	}
	if t.GOMODCACHE != "" && strings.HasPrefix(t.GOROOT, t.GOMODCACHE+string(filepath.Separator)) {
		return nil, fmt.Errorf("an overlay cannot edit a toolchain in the module cache; install %s", fittingRelease)
	}
	texts := map[string]string{}
	for _, e := range runtimeEdits {
		path := filepath.Join(t.GOROOT, "src", e.file)
		if texts[path] == "" {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			texts[path] = string(text)
		}
		if n := strings.Count(texts[path], e.old); n != 1 {
			return nil, fmt.Errorf("%s of %s has %q %d times; adapt .ci/overlay/runtime.go",
				e.file, t.GOVERSION, e.old, n)
		}
		texts[path] = strings.Replace(texts[path], e.old, e.new, 1)
	}
	return texts, nil
}

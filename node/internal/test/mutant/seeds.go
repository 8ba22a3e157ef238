package mutant

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"kai/node/internal/test/simtest"
)

// ErrUnsuited tells the search for a seed that a seed cannot show the mutant, and was not played.
var ErrUnsuited = errors.New("the seed does not suit the mutant")

const (
	seedsFile   = "testdata/seeds.txt"
	seedsHeader = "# The seed that catches each mutant. make seeds writes this file.\n"
)

// CatchSeed is like Catch, and plays the seed that testdata/seeds.txt pins for the test. It skips the test if seeds do
// not replay. make seeds sets FIND_SEEDS, with which it replaces a seed that no longer catches the mutant.
func CatchSeed(t *testing.T, symptom string, play func(seed uint64) error, names ...string) {
	t.Helper()
	prepare(t, names)
	if !simtest.Replays() {
		t.Skip("a pinned seed does not replay on the stock runtime")
	}
	seeds, err := readSeeds()
	if err != nil {
		t.Fatal(err)
	}
	seed, pinned := seeds[t.Name()]
	if pinned {
		if err = playWith(names, func() error { return play(seed) }); shows(err, symptom) {
			return
		}
	}
	switch {
	case os.Getenv("FIND_SEEDS") != "":
		if err := pin(t.Name(), search(t, symptom, play, names)); err != nil {
			t.Fatal(err)
		}
	case pinned:
		t.Errorf("seed %d no longer catches the mutant %v; run make seeds. Want an error with %q, got %v",
			seed, names, symptom, err)
	default:
		t.Errorf("%s has no seed for this test; run make seeds", seedsFile)
	}
}

// search returns the first seed that shows the symptom with the mutants. Without them, that seed must pass.
func search(t *testing.T, symptom string, play func(seed uint64) error, names []string) uint64 {
	t.Helper()
	limit, err := strconv.ParseUint(cmp.Or(os.Getenv("SEEDS"), "20000"), 10, 64)
	if err != nil {
		t.Fatalf("SEEDS must be a whole number: %v", err)
	}
	played := 0
	for seed := range limit {
		story := func() error { return play(seed) }
		err := playWith(names, story)
		if errors.Is(err, ErrUnsuited) {
			continue
		}
		played++
		if !shows(err, symptom) {
			if played&(played-1) == 0 {
				t.Logf("not caught by %d seeds; seed %d: %.200v", played, seed, err)
			}
			continue
		}
		// A test that names no mutant makes its own, which cannot be turned off here.
		if len(names) > 0 {
			if err := playWith(nil, story); err != nil {
				t.Fatalf("seed %d fails without the mutant too: %v", seed, err)
			}
		}
		t.Logf("pinned seed %d, after playing %d", seed, played)
		return seed
	}
	t.Fatalf("no seed below %d shows %q; raise SEEDS, or write a story", limit, symptom)
	return 0
}

// readSeeds returns the pinned seeds by the names of their tests.
func readSeeds() (map[string]uint64, error) {
	seeds := map[string]uint64{}
	text, err := os.ReadFile(seedsFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		var test string
		var seed uint64
		if _, err := fmt.Sscan(line, &test, &seed); err != nil {
			return nil, fmt.Errorf("%s: %q is not a test's name and a seed: %w", seedsFile, line, err)
		}
		seeds[test] = seed
	}
	return seeds, nil
}

func pin(test string, seed uint64) error {
	seeds, err := readSeeds()
	if err != nil {
		return err
	}
	seeds[test] = seed
	text := []byte(seedsHeader)
	for _, name := range slices.Sorted(maps.Keys(seeds)) {
		text = fmt.Appendln(text, name, seeds[name])
	}
	if err := os.MkdirAll(filepath.Dir(seedsFile), 0o755); err != nil {
		return err
	}
	return os.WriteFile(seedsFile, text, 0o644)
}

package main

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const repository = "../../.."

// runMake returns the output of make bench with further arguments.
func runMake(t *testing.T, args ...string) (string, error) {
	t.Helper()
	readFile(t, filepath.Join(repository, "Makefile")) // so that a change invalidates the cached result of the test
	cmd := exec.CommandContext(t.Context(), "make", append([]string{"bench", "PRESET=", "BENCH="}, args...)...)
	cmd.Dir, cmd.Env = repository, append(os.Environ(), "MAKEFLAGS=", "VERSION=test")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// presets returns the names that make lists.
func presets(t *testing.T) (names []string) {
	t.Helper()
	out, err := runMake(t, "PRESET=list")
	for _, m := range regexp.MustCompile(`(?m)^  (\w+) +\d+ min  \S`).FindAllStringSubmatch(out, -1) {
		names = append(names, m[1])
	}
	if err != nil || len(names) == 0 || len(names) != strings.Count(out, "\n  ") {
		t.Fatalf("the list has the presets %q: %v\n%s", names, err, out)
	}
	return names
}

func errorOf[T any](_ T, err error) error { return err }

var parsers = map[string]func(args []string) error{
	"compare":  func(args []string) error { return errorOf(parsePlan(args, io.Discard)) },
	"sessions": func(args []string) error { return errorOf(parseSessionsPlan(args, io.Discard)) },
	"scale":    func(args []string) error { return errorOf(parseScale(args, io.Discard)) },
	"resume":   func(args []string) error { return errorOf(parseResume(args, io.Discard)) },
	"life":     func(args []string) error { return errorOf(parseLife(args, io.Discard)) },
	"faults":   func(args []string) error { return errorOf(parseFaultPlan(args, io.Discard)) },
	"paths":    func(args []string) error { return errorOf(parsePaths(args, io.Discard)) },
	"zones":    func(args []string) error { return errorOf(parseZonesPlan(args, io.Discard)) },
}

func TestPresetsHaveValidFlags(t *testing.T) {
	const added = "-dir elsewhere"
	calls := regexp.MustCompile(`(?m)(?:^|&& )bin/kaibench (\w+)([^&\n]*)`)
	for _, name := range presets(t) {
		out, err := runMake(t, "--dry-run", "PRESET="+name, "BENCH="+added)
		found := calls.FindAllStringSubmatch(out, -1)
		if err != nil || len(found) == 0 && !strings.Contains(out, "go test ") {
			t.Errorf("%s measures nothing: %v\n%s", name, err, out)
		}
		for _, m := range found {
			if err := parsers[m[1]](strings.Fields(m[2])); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if !strings.HasSuffix(strings.TrimSpace(m[2]), added) {
				t.Errorf("%s: BENCH does not end %q", name, m[0])
			}
		}
	}
}

func TestBenchWithoutAPreset(t *testing.T) {
	for bench, want := range map[string]string{"": "compare", "run -preload": "run -preload"} {
		out, err := runMake(t, "--dry-run", "BENCH="+bench)
		if err != nil || !strings.Contains(out, "\nbin/kaibench "+want+"\n") {
			t.Errorf("BENCH=%q: %v\n%s", bench, err, out)
		}
	}
}

func TestUnknownPresetIsRefused(t *testing.T) {
	out, err := runMake(t, "--dry-run", "PRESET=session")
	if err == nil || !strings.Contains(out, "PRESET=list") || strings.Contains(out, "go build") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestCitedPresetsExist(t *testing.T) {
	known := append(presets(t), "list")
	for _, page := range []string{
		"docs/benchmarks.md", "docs/contributing.md", "node/cmd/kaibench/METHOD.md", ".ci/full",
	} {
		text := readFile(t, filepath.Join(repository, page))
		for _, m := range regexp.MustCompile(`PRESET=(\w+)`).FindAllStringSubmatch(text, -1) {
			if !slices.Contains(known, m[1]) {
				t.Errorf("%s names the preset %s, which the Makefile lacks", page, m[1])
			}
		}
	}
}

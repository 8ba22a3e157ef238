package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const product = `package main

func total(values []int, limit int) (sum int) {
	for _, v := range values {
		if v > 0 && // a comment
			v <= limit {
			sum += v
		}
	}
	doubled := sum * 2
	return doubled
}

func other(limit int) int { return limit }
`

const faults = `# Each kind of edit, two of them nested.
mutant a.Condition
file product.go
- v > 0 && v <= limit
+ true

mutant b.Inner
file product.go
- v > 0
+ true

mutant c.Statement
file product.go
import strconv
- sum += v
+ n, _ := strconv.Atoi("10")
+ sum += n

mutant d.Insertion
file product.go
+ doubled = faulty()
  return doubled
file product.go
declare
+ func faulty() int { return 7 }

mutant e.Value
file product.go
func total
type int
  <=
- limit
+ 1
`

// driver prints the result with no mutant, and then with each.
const driver = `package main

import "kai/mutated"

func main() {
	values := []int{-1, 1, 2, 9}
	print(total(values, 5))
	for i := range mutated.Names {
		mutated.On[i].Store(true)
		print(" ", total(values, 5))
		mutated.On[i].Store(false)
	}
}
`

func repository(t *testing.T, files map[string]string) (root string, edits []*edit) {
	t.Helper()
	root = t.TempDir()
	for name, text := range files {
		if err := replaceFile(filepath.Join(root, name), []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	edits, err := readEdits(root)
	if err != nil {
		t.Fatal(err)
	}
	return root, edits
}

func TestEachEditActsOnlyWhileOn(t *testing.T) {
	root, edits := repository(t, map[string]string{
		"go.mod": "module kai\ngo 1.27\n", "product.go": product, "main.go": driver, "a.mutants": faults,
	})
	files, err := mutate(root, edits)
	if err != nil {
		t.Fatal(err)
	}
	edited := files[filepath.Join(root, "product.go")]
	if before, _, _ := strings.Cut(edited, "func other"); strings.Count(before, "\n") != 13 {
		t.Errorf("the lines have moved:\n%s", edited)
	}
	overlay, err := write(t.TempDir(), files)
	if err != nil {
		t.Fatal(err)
	}
	run := exec.CommandContext(t.Context(), "go", "run", "-C", root, "-overlay", overlay, ".")
	if out, err := run.CombinedOutput(); err != nil || string(out) != "6 22 4 40 7 2" {
		t.Errorf("got %s, %v from\n%s", out, err, edited)
	}
}

func TestEditsThatDoNotApplyFail(t *testing.T) {
	for lines, want := range map[string]string{
		"- v >= 0\n+ true":                     "matches 0 places",
		"- limit\n+ 1":                         "matches 4 places",
		"- 0 && v\n+ true":                     "whole statements",
		"- doubled := sum * 2\n+ doubled := 0": "declare doubled",
		"  sum *\n+ 3":                         "between statements",
	} {
		root, edits := repository(t, map[string]string{
			"product.go": product, "a.mutants": "mutant a.Stale\nfile product.go\n" + lines,
		})
		if _, err := mutate(root, edits); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", lines, err, want)
		}
	}
}

func TestEachMutantNeedsATest(t *testing.T) {
	root, edits := repository(t, map[string]string{
		"a/a.mutants": faults, "a/a_test.go": `"a.Condition" "b.Inner" "c.Statement" "d.Insertion"`,
		"b/b_test.go": `"e.Value"`,
	})
	want := "mutant e.Value: no test in the directory of its edits names it"
	if err := checkTested(root, edits); err == nil || err.Error() != want {
		t.Errorf("got %v", err)
	}
}

func TestUnfitReleasesAreRefused(t *testing.T) {
	changed := t.TempDir()
	if err := replaceFile(filepath.Join(changed, "src", runtimeEdits[0].file), []byte("package runtime")); err != nil {
		t.Fatal(err)
	}
	for want, installed := range map[string]toolchain{
		"not go1.99.1":     {GOVERSION: "go1.99.1"},
		"0 times":          {GOVERSION: fittingRelease + ".1", GOROOT: changed},
		"the module cache": {GOVERSION: fittingRelease + ".1", GOROOT: changed, GOMODCACHE: filepath.Dir(changed)},
	} {
		if _, err := editRuntime(installed); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

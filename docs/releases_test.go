package docs

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// releasesPage is the only page that may name commits.
const releasesPage = "docs/upgrading.md"

var hexWord = regexp.MustCompile(`\b([0-9a-f]{7}|[0-9a-f]{40})\b`)

// commitHashes lists the abbreviated and full commit hashes in other pages. A hash has both a digit and a letter, which
// tells it from a number or a word.
func commitHashes(t *testing.T, tree fs.FS) (found []string) {
	t.Helper()
	walk(t, tree, func(name, text string) {
		if path.Ext(name) != ".md" || name == releasesPage {
			return
		}
		for _, word := range hexWord.FindAllString(text, -1) {
			if strings.ContainsAny(word, "0123456789") && strings.ContainsAny(word, "abcdef") && word != "ed25519" {
				found = append(found, name+": "+word)
			}
		}
	})
	return found
}

func TestPagesNameReleasesByVersion(t *testing.T) {
	for _, hash := range commitHashes(t, os.DirFS("..")) {
		t.Errorf("%s looks like a commit hash; write the version that %s gives the release", hash, releasesPage)
	}
}

func TestCommitHashesAreFound(t *testing.T) {
	full := strings.Repeat("0a", 20)
	got := commitHashes(t, fstest.MapFS{
		releasesPage:     {Data: []byte("0.1.0 is 1a2b3c4.")},
		"docs/a.md":      {Data: []byte("Since `1a2b3c4`, 1048576 defaced ed25519 keys of node 1a2b3c4d5e6f7a8b.")},
		"node/DESIGN.md": {Data: []byte("See " + full + ".")},
		"node/a.go":      {Data: []byte("// 1a2b3c4")},
	})
	if want := []string{"docs/a.md: 1a2b3c4", "node/DESIGN.md: " + full}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// oldRelease matches the version of a release, but not a part of an address such as 10.0.1.0.
var oldRelease = regexp.MustCompile(`(?:^|[^.\d])(0\.[1-7]\.0)\b`)

func TestOnlyUpgradePagesNameOldReleases(t *testing.T) {
	// The command line reference is generated from the help, which must be complete without the manual.
	allowed := []string{releasesPage, "docs/reference/releases.md", "docs/reference/cli.md"}
	walk(t, os.DirFS(".."), func(name, text string) {
		manual := name == "README.md" || strings.HasPrefix(name, "docs/") || strings.HasPrefix(name, "terraform/")
		if !manual || path.Ext(name) != ".md" || slices.Contains(allowed, name) {
			return
		}
		for _, m := range oldRelease.FindAllStringSubmatch(text, -1) {
			t.Errorf("%s names release %s; move that note to docs/reference/releases.md", name, m[1])
		}
	})
}

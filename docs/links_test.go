// Package docs tests the repository's Markdown pages.
package docs

import (
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	fencedCode  = regexp.MustCompile("(?ms)^[ \t]*(```.*?^[ \t]*```|~~~.*?^[ \t]*~~~)")
	inlineCode  = regexp.MustCompile("`[^`]*`")
	link        = regexp.MustCompile(`(?m)(?:\]\(|^\[[^\]^]+\]: +|\b(?:href|src)=")<?([^\s)">]+)`)
	linkTarget  = regexp.MustCompile(`\]\([^)]*\)`)
	heading     = regexp.MustCompile(`(?m)^#{1,6} +(.*?)[ #]*$`)
	punctuation = regexp.MustCompile(`[^\pL\pN_ -]`)
	citation    = regexp.MustCompile(`\bdocs/[a-z/-]+\.md\b`)
)

// anchors returns the fragment identifiers that GitHub gives to a page's headings.
func anchors(page string) (all []string) {
	seen := map[string]int{}
	for _, m := range heading.FindAllStringSubmatch(fencedCode.ReplaceAllString(page, ""), -1) {
		title := punctuation.ReplaceAllString(linkTarget.ReplaceAllString(m[1], ""), "")
		anchor := strings.ReplaceAll(strings.ToLower(title), " ", "-")
		if seen[anchor]++; seen[anchor] > 1 {
			anchor = fmt.Sprint(anchor, "-", seen[anchor]-1)
		}
		all = append(all, anchor)
	}
	return all
}

func links(page string) (targets []string) {
	prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(page, ""), "")
	for _, m := range link.FindAllStringSubmatch(prose, -1) {
		targets = append(targets, m[1])
	}
	return targets
}

// resolves reports whether a link in the file from leads somewhere. External links are not fetched.
func resolves(tree fs.FS, from, target string) bool {
	u, err := url.Parse(target)
	if err != nil || u.IsAbs() {
		return err == nil
	}
	file := from
	if path.IsAbs(u.Path) {
		file = path.Join(".", u.Path)
	} else if u.Path != "" {
		file = path.Join(path.Dir(from), u.Path)
	}
	if u.Fragment == "" || path.Ext(file) != ".md" {
		_, err := fs.Stat(tree, file)
		return err == nil
	}
	page, _ := fs.ReadFile(tree, file)
	return slices.Contains(anchors(string(page)), u.Fragment)
}

// walk visits every page, and every source file that may cite one.
func walk(t *testing.T, tree fs.FS, visit func(name, text string)) {
	t.Helper()
	ignored := []string{".git", "bin", "data", "dist", "run", "vendor", "node/internal/ops/web/ui/node_modules",
		"node/internal/ops/web/ui/test-results"}
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains(ignored, name) || entry.Name() == ".terraform"):
			return fs.SkipDir
		case !slices.Contains([]string{".md", ".go", ".tf", ".yml", ".yaml"}, path.Ext(name)),
			strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		visit(name, string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// brokenLinks checks the links of every page, and the pages that source files cite.
func brokenLinks(t *testing.T, tree fs.FS) (broken []string) {
	t.Helper()
	walk(t, tree, func(name, text string) {
		from, targets := ".", citation.FindAllString(text, -1)
		if path.Ext(name) == ".md" {
			from, targets = name, links(text)
		}
		for _, target := range targets {
			if !resolves(tree, from, target) {
				broken = append(broken, name+": "+target)
			}
		}
	})
	return broken
}

func TestLinks(t *testing.T) {
	for _, broken := range brokenLinks(t, os.DirFS("..")) {
		t.Error("broken link in", broken)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	got := brokenLinks(t, fstest.MapFS{
		"README.md": {Data: []byte("# Top\n[a](#top) [b](docs/a.md#the-flush_all-command) [c](docs/a.md#twice-1)\n" +
			"[d](https://example.com) `[code](x)` [e](docs/) [`f`](gone.md) ![g](gone.svg \"title\")\n" +
			"[h](docs/a.md#comment) [wrapped\ntext](#bottom)\n[i]: ../outside\n")},
		"docs/a.md": {Data: []byte("## The `flush_all` command\n# Twice\n# Twice\n[up](../README.md)\n" +
			"```sh\n# comment\n[code](x)\n```\n")},
		"node/a.go": {Data: []byte("// See docs/a.md and docs/b.md.")},
	})
	want := []string{"README.md: gone.md", "README.md: gone.svg", "README.md: docs/a.md#comment",
		"README.md: #bottom", "README.md: ../outside", "node/a.go: docs/b.md"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReadmeIsShort(t *testing.T) {
	text, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	if lines := len(slices.Collect(strings.Lines(string(text)))); lines > 150 {
		t.Errorf("README.md has %d lines and the limit is 150; move details to docs/", lines)
	}
}

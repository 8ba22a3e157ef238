package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func TestReleaseRefusals(t *testing.T) {
	const commit = "git init -q && git add -A && git commit -qm first"
	for name, c := range map[string]struct{ setup, want string }{
		"no clone":       {"true", "not a git clone"},
		"no tag":         {commit, "has no tag"},
		"an older tag":   {commit + " && git tag v1.0.0 && git commit -qm second --allow-empty", "has no tag"},
		"a changed file": {commit + " && git tag v1.0.0 && echo >>Makefile", "M Makefile"},
		"a new file":     {commit + " && git tag v1.0.0 && touch new.go", "?? new.go"},
		"another tag":    {commit + " && git tag v1.0.0 && export VERSION=v2.0.0", "one of: v1.0.0"},
		"not a version":  {commit + " && git tag v1.0", "such as v1.2.0"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			command(t, repository, "cp", "--parents", "Makefile", ".dev/release", dir)
			cmd := exec.CommandContext(t.Context(), "sh", "-c", c.setup+" && make release")
			cmd.Dir = dir
			cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "GIT_AUTHOR_NAME=a", "GIT_COMMITTER_NAME=a", "EMAIL=a@test"}
			out, err := cmd.CombinedOutput()
			if err == nil {
				t.Error("make release succeeded")
			}
			contains(t, string(out), "cannot release: ")
			contains(t, string(out), c.want)
		})
	}
}

// TestRelease releases the committed source from two clones, of which one is in an unusual environment.
func TestRelease(t *testing.T) {
	need(t, "git", "helm")
	const version = "v1.2.3-rc.1"
	source, err := filepath.Abs(repository)
	check(t, err)
	build := func(setup string) string {
		clone := t.TempDir()
		command(t, clone, "git", "clone", "--quiet", "--no-tags", "--depth=1", "file://"+source, ".")
		command(t, clone, "git", "tag", version)
		command(t, clone, "sh", "-ec", setup+"\nmake release PLATFORMS=linux/"+runtime.GOARCH)
		return filepath.Join(clone, "bin/release", version)
	}
	dir := build("")
	other := build(`umask 077
		mkdir vendor
		echo invalid >vendor/modules.txt
		echo ignored >terraform/helm/templates/ignored.out
		printf '[core]\nautocrlf = true\n' >.git/user-config
		export GIT_CONFIG_GLOBAL=$PWD/.git/user-config TZ=Asia/Tokyo GOAMD64=v2 GOFLAGS=-tags=other`)
	command(t, dir, "diff", "--recursive", dir, other)
	t.Logf("both builds:\n%s", read(t, dir+"/SHA256SUMS"))

	platform, chart := "kai_"+version+"_linux_"+runtime.GOARCH, "kai-1.2.3-rc.1.tgz"
	deb := "kai_" + version + "_" + runtime.GOARCH + ".deb"
	want := []string{chart, deb, platform + ".cdx.json", platform + ".tar.gz"}
	verified := command(t, dir, "sha256sum", "--check", "--strict", "SHA256SUMS")
	for _, name := range want {
		contains(t, verified, name+": OK")
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != len(want)+1 {
		t.Errorf("the release has the files %v (%v), want SHA256SUMS and %v", entries, err, want)
	}

	contains(t, command(t, dir, "helm", "show", "chart", chart), "version: 1.2.3-rc.1")
	command(t, dir, "helm", "lint", "--strict", chart, "--set=image=kai:v1")
	render := func(chart string) string {
		return command(t, dir, "helm", "template", "kai", chart, "--set=image=kai:v1,secret.create=false")
	}
	if render(chart) != render(filepath.Join(source, chartDir)) {
		t.Error("the packaged chart renders other manifests than its source")
	}

	command(t, dir, "tar", "-xzf", platform+".tar.gz")
	contains(t, command(t, dir, platform+"/kai", "version"), "kai "+version+" ")
	checkSBOM(t, filepath.Join(dir, platform))
}

// checkSBOM compares the bill of materials with the binary and the notices of an unpacked archive.
func checkSBOM(t *testing.T, archive string) {
	t.Helper()
	var sbom struct {
		Metadata   struct{ Component component }
		Components []component
	}
	check(t, json.Unmarshal([]byte(read(t, archive+".cdx.json")), &sbom))
	contains(t, fmt.Sprint(sbom.Metadata), fmt.Sprintf("%x", sha256.Sum256([]byte(read(t, archive+"/kai")))))
	want := []string{"golang stdlib"}
	modules := command(t, ".", "go", "version", "-m", archive+"/kai")
	for _, m := range regexp.MustCompile(`(?m)^\tdep\t(\S+)`).FindAllStringSubmatch(modules, -1) {
		want = append(want, "golang "+m[1])
	}
	others := read(t, filepath.Join(archive, noticesName))
	for _, m := range regexp.MustCompile(`(?m)^== (\S+) ==$`).FindAllStringSubmatch(others, -1) {
		want = append(want, "npm "+m[1])
	}
	var got []string
	for _, c := range sbom.Components {
		ecosystem, _, _ := strings.Cut(strings.TrimPrefix(c.PURL, "pkg:"), "/")
		got = append(got, ecosystem+" "+c.Name)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the SBOM lists\n%q, want\n%q", got, want)
	}
}

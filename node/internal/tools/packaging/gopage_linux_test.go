package main

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// TestInstallFromGoPage runs the commands of docs/reference/go.md in their printed order, once for each source of the
// module. The commands cannot use the network. The test is not part of make test, because Go compiles Kai's packages
// again when they are a dependency.
func TestInstallFromGoPage(t *testing.T) {
	need(t, "git")
	source, err := filepath.Abs(repository)
	check(t, err)
	page := read(t, source+"/docs/reference/go.md")
	// These two download what the page needs and the module cache lacks: the sources, and all go.mod files.
	command(t, source, "go", "list", "-deps", "./node/cmd/kai")
	command(t, source, "go", "mod", "graph")
	modules := command(t, source, "go", "env", "GOMODCACHE")
	flags := command(t, source, "go", "env", "GOFLAGS")

	follow := func(t *testing.T, dir, skippedSection string) {
		t.Setenv("GOMODCACHE", borrowModules(t, modules))
		t.Setenv("GOPROXY", "off")
		t.Setenv("GONOPROXY", "")
		t.Setenv("GOSUMDB", "off")
		t.Setenv("GOBIN", dir+"/bin")
		// -modcacherw lets the test remove its module cache. Vet would analyze every dependency.
		t.Setenv("GOFLAGS", flags+" -trimpath -modcacherw -vet=off")
		app := filepath.Join(dir, "app")
		check(t, os.Mkdir(app, 0o755))
		out := command(t, app, "sh", "-exc", shellCommands(t, page, skippedSection))
		contains(t, out, "ok  \texample.com/app/kaitest")
		serve(t, []string{dir + "/bin/kai"}, t.TempDir(), set, stored)
	}
	t.Run("checkout", func(t *testing.T) {
		parent := t.TempDir()
		check(t, os.Symlink(source, parent+"/kai"))
		follow(t, parent, "From a git URL")
	})
	t.Run("URL", func(t *testing.T) {
		serveRepository(t, source, "https://git.example.com/you/kai")
		follow(t, t.TempDir(), "From a checkout")
	})
}

// shellCommands joins the sh blocks of a Markdown page, except those under one heading.
func shellCommands(t *testing.T, page, skippedSection string) string {
	contains(t, page, "# "+skippedSection+"\n")
	var heading, script string
	for _, match := range regexp.MustCompile("(?ms)^#+ (.*?)$|^```sh\n(.*?)^```").FindAllStringSubmatch(page, -1) {
		if match[1] != "" {
			heading = match[1]
		} else if heading != skippedSection {
			script += match[2]
		}
	}
	return script
}

// borrowModules returns a temporary module cache with links to the modules in an existing one. The test's copy of Kai,
// and the lock files that Go creates among the downloads, are stored only in the temporary cache.
func borrowModules(t *testing.T, existing string) string {
	temporary := t.TempDir()
	check(t, os.Mkdir(temporary+"/cache", 0o755))
	command(t, temporary, "cp", "--recursive", "--symbolic-link", existing+"/cache/download", "cache")
	hosts, err := os.ReadDir(existing)
	check(t, err)
	for _, entry := range hosts {
		if name := entry.Name(); name != "cache" && name != "git.example.com" {
			check(t, os.Symlink(filepath.Join(existing, name), filepath.Join(temporary, name)))
		}
	}
	return temporary
}

// serveRepository commits a working tree to the branch main of a temporary repository. For the rest of the test, git
// finds that repository at url, and cannot use the network.
func serveRepository(t *testing.T, tree, url string) {
	dir := t.TempDir()
	bare := dir + "/kai.git"
	t.Setenv("GIT_CONFIG_GLOBAL", dir+"/config")
	for key, value := range map[string]string{
		"user.name": "a", "user.email": "a@test", "url.file://" + dir + "/kai.insteadOf": url,
		"protocol.allow": "never", "protocol.file.allow": "always",
	} {
		command(t, dir, "git", "config", "--file="+dir+"/config", key, value)
	}
	command(t, dir, "git", "init", "--bare", "--initial-branch=main", bare)
	command(t, tree, "git", "--git-dir="+bare, "--work-tree=.", "add", "--all")
	command(t, tree, "git", "--git-dir="+bare, "--work-tree=.", "commit", "--quiet", "--message=Kai")
}

package main

import (
	"bytes"
	"cmp"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const noticesName = "THIRD_PARTY_NOTICES"

const noticesPreamble = `Kai includes the following software, under the terms that follow each group of names.

The source code of each Go module, including those under the Mozilla Public License, is available from the address
that its name gives, and with the command: go mod download -json NAME@VERSION
`

// legalFile matches the names of files whose text must accompany a binary. It excludes source files such as notice.go.
var legalFile = regexp.MustCompile(`(?i)^((un)?licen[cs]e|copying|copyright|notice|patents)([-_]\w+)*(\.md|\.txt)?$`)

// notices returns the licenses and notices of everything that a binary links, according to its build information.
func notices(binary string) ([]byte, error) {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	files, err := legalFiles(info)
	if err != nil {
		return nil, err
	}
	goLicense, err := goLicenseFile(files)
	if err != nil {
		return nil, err
	}
	sections := []section{
		{"The Go runtime and standard library, " + info.GoVersion, goLicense},
		{"The console's page", "node/internal/ops/web/page/licenses.txt"},
	}
	for _, module := range info.Deps {
		own, used := files[module.Path], cmp.Or(module.Replace, module)
		if len(own) == 0 {
			return nil, fmt.Errorf("module %s has no license file: remove it, or add its file name to legalFile", used.Path)
		}
		for _, name := range slices.Sorted(maps.Keys(own)) {
			sections = append(sections, section{used.Path + "@" + used.Version + ": " + name, own[name]})
		}
	}
	return render(sections)
}

// section is a legal file, and what it applies to.
type section struct{ title, path string }

// render prints each distinct text once, below the titles of all sections that have it.
func render(sections []section) ([]byte, error) {
	var texts []string
	titles := map[string]string{}
	for _, s := range sections {
		data, err := os.ReadFile(s.path)
		if err != nil {
			return nil, err
		}
		text := strings.Trim(string(data), "\r\n")
		if titles[text] == "" {
			texts = append(texts, text)
		}
		titles[text] += s.title + "\n"
	}
	out, rule := []byte(noticesPreamble), strings.Repeat("=", 80)
	for _, text := range texts {
		out = fmt.Appendf(out, "\n%s\n%s%s\n\n%s\n", rule, titles[text], rule, text)
	}
	return out, nil
}

// legalFiles returns the paths of the legal files by module, and by their name within it. It looks in the directory of
// each linked package and in those above it, because parts of a module may have their own terms.
func legalFiles(info *buildinfo.BuildInfo) (map[string]map[string]string, error) {
	var env []string
	var tags string
	for _, s := range info.Settings {
		if slices.Contains([]string{"GOOS", "GOARCH", "CGO_ENABLED"}, s.Key) {
			env = append(env, s.Key+"="+s.Value)
		} else if s.Key == "-tags" {
			tags = s.Value
		}
	}
	list, err := goOutput(env, "list", "-tags="+tags, "-deps", "-json=Dir,ImportPath,Module", info.Path)
	if err != nil {
		return nil, err
	}
	files := map[string]map[string]string{}
	for packages := json.NewDecoder(bytes.NewReader(list)); packages.More(); {
		var p struct {
			Dir, ImportPath string
			Module          *struct{ Path string } // has no directory if it is vendored
		}
		if err := packages.Decode(&p); err != nil {
			return nil, err
		}
		if p.Module == nil {
			continue
		}
		module := p.Module.Path
		if files[module] == nil {
			files[module] = map[string]string{}
		}
		for dir, within := p.Dir, p.ImportPath[len(module):]; ; dir, within = filepath.Dir(dir), path.Dir(within) {
			entries, err := os.ReadDir(dir)
			if err != nil {
				return nil, err
			}
			for _, e := range entries {
				if !e.IsDir() && legalFile.MatchString(e.Name()) {
					files[module][path.Join("/", within, e.Name())[1:]] = filepath.Join(dir, e.Name())
				}
			}
			if len(within) <= 1 {
				break
			}
		}
	}
	return files, nil
}

// goLicenseFile finds Go's license. Some distributions move it out of GOROOT; golang.org/x/sys has the same text.
func goLicenseFile(files map[string]map[string]string) (string, error) {
	root, err := goOutput(nil, "env", "GOROOT")
	if err != nil {
		return "", err
	}
	license := filepath.Join(strings.TrimSpace(string(root)), "LICENSE")
	if _, err := os.Stat(license); err != nil {
		return cmp.Or(files["golang.org/x/sys"]["LICENSE"], license), nil
	}
	return license, nil
}

func goOutput(env []string, args ...string) ([]byte, error) {
	cmd := exec.Command("go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w", args[0], err)
	}
	return out, nil
}

// writeLicenses puts Kai's license and the notices beside a binary, where the Dockerfile expects them.
func writeLicenses(binary string) error {
	license, err := os.ReadFile("LICENSE")
	if err != nil {
		return err
	}
	others, err := notices(binary)
	if err != nil {
		return err
	}
	for name, data := range map[string][]byte{"LICENSE": license, noticesName: others} {
		target := filepath.Join(filepath.Dir(binary), name)
		if err := os.WriteFile(target, data, 0o644); err != nil {
			return err
		}
		if err := os.Chmod(target, 0o644); err != nil { // whatever the umask is
			return err
		}
	}
	return nil
}

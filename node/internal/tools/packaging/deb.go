package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// nfpm runs as a command, which keeps its many dependencies out of Kai's go.mod.
const nfpm = "github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.1"

// deb returns the Debian package that debian/nfpm.yaml describes. Go and Debian use the same names for the supported
// architectures.
func (r release) deb(arch, binary string) (file, error) {
	binary, err := filepath.Abs(binary)
	if err != nil {
		return file{}, err
	}
	dir, err := os.MkdirTemp("", "kai-deb-")
	if err != nil {
		return file{}, err
	}
	defer os.RemoveAll(dir)
	name := fmt.Sprintf("kai_%s_%s.deb", r.version, arch)
	cmd := exec.Command("go", "run", nfpm, "package", "--target", filepath.Join(dir, name))
	cmd.Dir = "node/internal/tools/packaging/debian"
	cmd.Env = append(os.Environ(), "VERSION="+r.debVersion(), "ARCH="+arch, "BINARY="+binary,
		"NOTICES="+filepath.Join(filepath.Dir(binary), noticesName), fmt.Sprint("SOURCE_DATE_EPOCH=", r.time.Unix()))
	if out, err := cmd.CombinedOutput(); err != nil {
		return file{}, fmt.Errorf("nfpm: %w\n%s", err, out)
	}
	data, err := os.ReadFile(filepath.Join(dir, name))
	return file{name, 0o644, data}, err
}

// described splits the output of git describe into release number, pre-release, and what follows the tag.
var described = regexp.MustCompile(`^(v\d[\d.]*|\d+\.[\d.]+)(?:-(.+?))??((?:-\d+-g[0-9a-f]+)?(?:-dirty)?)$`)

// debVersion converts the version so that dpkg sorts later builds higher. Untagged builds sort by commit time, below
// every tag.
func (r release) debVersion() string {
	dotted := strings.NewReplacer("-", ".", "_", ".").Replace
	m := described.FindStringSubmatch(r.version)
	if m == nil {
		return "0~git" + r.time.Format("20060102150405") + "." + dotted(r.version)
	}
	version := strings.TrimPrefix(m[1], "v")
	if m[2] != "" {
		version += "~" + dotted(m[2])
	}
	if m[3] != "" {
		version += "+" + dotted(m[3][1:])
	}
	return version
}

// Command packaging builds Kai's release files: an archive and a bill of materials for each platform, a Debian package
// for each Linux platform, the Helm chart if the version suits one, and their checksums. make dist and make release run
// it from the repository root. It needs only Go, and the same commit and toolchain always produce the same bytes.
package main

import (
	"bytes"
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

var supported = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64"}

// release identifies what is packaged.
type release struct {
	version string
	time    time.Time // of the commit; every packaged file carries it
}

func main() {
	version := flag.String("version", "dev", "version of the release, as git describe prints it")
	platforms := flag.String("platforms", strings.Join(supported, ","), "platforms, separated by commas or spaces")
	out := flag.String("out", "bin/dist", "output directory")
	binariesOnly := flag.Bool("binaries-only", false, "only write kai and its licenses, into OUT/binaries/OS_ARCH")
	licensesFor := flag.String("licenses-for", "", "only write the licenses of this binary, into its directory")
	flag.Parse()
	var err error
	if *licensesFor != "" {
		err = writeLicenses(*licensesFor)
	} else {
		err = run(*version, *platforms, *out, *binariesOnly)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "packaging:", err)
		os.Exit(1)
	}
}

func run(version, platformList, out string, binariesOnly bool) error {
	if !regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._+-]*$`).MatchString(version) {
		return fmt.Errorf("version %q cannot be part of a file name: use a VERSION such as v1.2.0", version)
	}
	platforms, err := parsePlatforms(platformList)
	if err != nil {
		return err
	}
	r := release{version: version, time: commitTime()}
	var files []file
	for i, platform := range platforms {
		fmt.Fprintf(os.Stderr, "[%d/%d] building %s\n", i+1, len(platforms), platform)
		goos, arch, _ := strings.Cut(platform, "/")
		binary := filepath.Join(out, "binaries", goos+"_"+arch, "kai")
		if err := r.compile(goos, arch, binary); err != nil {
			return fmt.Errorf("compile for %s: %w", platform, err)
		}
		if err := writeLicenses(binary); err != nil {
			return fmt.Errorf("collect the licenses for %s: %w", platform, err)
		}
		if binariesOnly {
			continue
		}
		artifacts, err := r.artifacts(goos, arch, binary)
		if err != nil {
			return fmt.Errorf("package for %s: %w", platform, err)
		}
		sbom, err := r.sbom(binary)
		if err != nil {
			return fmt.Errorf("list the components for %s: %w", platform, err)
		}
		files = append(files, artifacts...)
		files = append(files, file{fmt.Sprintf("kai_%s_%s_%s.cdx.json", version, goos, arch), 0o644, sbom})
	}
	if binariesOnly {
		return nil
	}
	if semantic.MatchString(version) {
		chart, err := r.chart(os.DirFS(chartDir))
		if err != nil {
			return fmt.Errorf("package the chart: %w", err)
		}
		files = append(files, chart)
	}
	var sums bytes.Buffer
	for _, f := range files {
		if err := write(out, f); err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(f.data), f.name)
	}
	return write(out, file{"SHA256SUMS", 0o644, sums.Bytes()})
}

func parsePlatforms(list string) ([]string, error) {
	platforms := strings.Fields(strings.ReplaceAll(list, ",", " "))
	unknown := func(p string) bool { return !slices.Contains(supported, p) }
	if len(platforms) == 0 || slices.ContainsFunc(platforms, unknown) {
		return nil, fmt.Errorf("unsupported platforms %q: choose from %s", list, strings.Join(supported, ", "))
	}
	return platforms, nil
}

// commitTime returns the time of the checked-out commit, or the current time outside a git repository.
func commitTime() time.Time {
	out, _ := exec.Command("git", "log", "-1", "--format=%ct").Output()
	seconds, err := strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
	if err != nil {
		seconds = time.Now().Unix()
	}
	return time.Unix(seconds, 0).UTC()
}

// compile uses the same flags as the Makefile and the Dockerfile.
func (r release) compile(goos, arch, binary string) error {
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-tags", "disable_grpc_modules",
		"-ldflags", "-s -w -buildid= -X main.version="+r.version, "-o", binary, "./node/cmd/kai")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+goos, "GOARCH="+arch)
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return err
	}
	return os.Chmod(binary, 0o755) // the image runs it as another user, whatever the umask is here
}

// artifacts returns the release files of one platform.
func (r release) artifacts(goos, arch, binaryPath string) ([]file, error) {
	binary, err := os.ReadFile(binaryPath)
	if err != nil {
		return nil, err
	}
	license, err := os.ReadFile("LICENSE")
	if err != nil {
		return nil, err
	}
	others, err := os.ReadFile(filepath.Join(filepath.Dir(binaryPath), noticesName))
	if err != nil {
		return nil, err
	}
	readme, err := os.ReadFile("README.md")
	if err != nil {
		return nil, err
	}
	name := fmt.Sprintf("kai_%s_%s_%s", r.version, goos, arch)
	data, err := tarball(name, r.time, []file{
		{"kai", 0o755, binary}, {"LICENSE", 0o644, license}, {noticesName, 0o644, others}, {"README.md", 0o644, readme},
	})
	if err != nil {
		return nil, err
	}
	archive := file{name + ".tar.gz", 0o644, data}
	if goos != "linux" {
		return []file{archive}, nil
	}
	deb, err := r.deb(arch, binaryPath)
	return []file{archive, deb}, err
}

func write(dir string, f file) error {
	path := filepath.Join(dir, f.name)
	if err := os.WriteFile(path, f.data, f.mode); err != nil {
		return err
	}
	fmt.Println(path)
	return nil
}

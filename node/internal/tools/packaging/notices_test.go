package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"debug/buildinfo"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// member returns the file with that base name in a gzipped tar archive.
func member(t *testing.T, archive []byte, name string) string {
	t.Helper()
	files := tar.NewReader(must(gzip.NewReader(bytes.NewReader(archive))))
	for {
		header, err := files.Next()
		if err != nil {
			t.Fatalf("no %s in the archive: %v", name, err)
		}
		if path.Base(header.Name) == name {
			return string(must(io.ReadAll(files)))
		}
	}
}

func TestReleasesCarryTheNotices(t *testing.T) {
	t.Chdir("../../../..")
	out := t.TempDir()
	if err := run("v1", runtime.GOOS+"/"+runtime.GOARCH, out, true); err != nil {
		t.Fatal(err)
	}
	binary := filepath.Join(out, "binaries", runtime.GOOS+"_"+runtime.GOARCH, "kai")
	text := string(must(os.ReadFile(filepath.Join(filepath.Dir(binary), noticesName))))
	info := must(buildinfo.ReadFile(binary))
	wants := []string{
		info.GoVersion + "\n", "The Go Authors", "== preact ==", "go mod download", "Mozilla Public License, version 2.0",
		": NOTICE.txt\n", ": internal/sync/singleflight/LICENSE\n",
	}
	for _, module := range info.Deps {
		wants = append(wants, "\n"+module.Path+"@"+module.Version+": ")
	}
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("the notices lack %q", want)
		}
	}

	if err := os.WriteFile(binary, nil, 0o755); err != nil { // spares compressing it
		t.Fatal(err)
	}
	archives := must(release{version: "v1"}.artifacts("darwin", "arm64", binary))
	if member(t, archives[0].data, noticesName) != text {
		t.Error("the archive has other notices")
	}

	dockerfile := string(must(os.ReadFile("Dockerfile")))
	if !regexp.MustCompile(`COPY --from=binaries (.|\\\n)*/LICENSE (.|\\\n)*/` + noticesName).MatchString(dockerfile) {
		t.Error("the image lacks the license or the notices")
	}
}

func TestPackageCarriesTheNotices(t *testing.T) {
	if os.Getenv("KAI_PACKAGES") == "" {
		t.Skip("KAI_PACKAGES is not set: make packages runs this test, which downloads nfpm")
	}
	t.Chdir("../../../..")
	const text = "the notices\n"
	dir := t.TempDir()
	for _, name := range []string{"kai", noticesName} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	deb := must(release{version: "v1"}.artifacts("linux", "amd64", filepath.Join(dir, "kai")))[1].data
	const arHeader = 60
	if member(t, deb[bytes.Index(deb, []byte("data.tar.gz"))+arHeader:], noticesName) != text {
		t.Error("the package has other notices")
	}
}

func TestModuleWithoutALicenseStopsTheRelease(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{
		"go.mod":     "module app\ngo 1.27\nrequire example.com/dep v1.0.0\nreplace example.com/dep => ./dep\n",
		"main.go":    "package main\nimport _ \"example.com/dep\"\nfunc main() {}\n",
		"dep/go.mod": "module example.com/dep\n", "dep/license.go": "package dep\n",
	} {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	must(exec.CommandContext(t.Context(), "go", "build", "-o", "app").Output())
	if _, err := notices("app"); err == nil || !strings.Contains(err.Error(), "dep has no license file") {
		t.Errorf("got %v", err)
	}
}

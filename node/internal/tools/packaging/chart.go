package main

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

const chartDir = "terraform/helm"

var (
	// semantic matches the versions that a chart can have. .dev/release requires the same of a tag.
	semantic     = regexp.MustCompile(`^v\d+\.\d+\.\d+(-[0-9A-Za-z.-]+)?$`)
	chartVersion = regexp.MustCompile(`(?m)^(version|appVersion):.*\n?`)
)

// chart packages a Helm chart with the release's version. helm package is not used, because its archives carry the
// time of the build or of the checkout.
func (r release) chart(source fs.FS) (file, error) {
	ignored, err := helmIgnored(source)
	if err != nil {
		return file{}, err
	}
	version := strings.TrimPrefix(r.version, "v")
	var files []file
	err = fs.WalkDir(source, ".", func(name string, entry fs.DirEntry, err error) error {
		switch skip := slices.Contains(ignored, name); {
		case err != nil:
			return err
		case skip && entry.IsDir():
			return fs.SkipDir
		case skip || entry.IsDir():
			return nil
		}
		data, err := fs.ReadFile(source, name) // follows a symbolic link, as Helm does
		if name == "Chart.yaml" {
			stamp := fmt.Appendf(nil, "version: %s\nappVersion: %s\n", version, r.version)
			data = append(stamp, chartVersion.ReplaceAll(data, nil)...)
		}
		files = append(files, file{name, 0o644, data})
		return err
	})
	if err != nil {
		return file{}, err
	}
	data, err := tarball("kai", r.time, files)
	return file{"kai-" + version + ".tgz", 0o644, data}, err
}

// helmIgnored returns the paths that .helmignore lists. It refuses patterns, which Helm would match differently.
func helmIgnored(source fs.FS) (paths []string, err error) {
	text, err := fs.ReadFile(source, ".helmignore")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		if line[0] != '/' || strings.ContainsAny(line, `*?[\`) {
			return nil, fmt.Errorf(".helmignore has the pattern %q: list whole paths, such as /generate", line)
		}
		paths = append(paths, path.Clean(line[1:]))
	}
	return paths, nil
}

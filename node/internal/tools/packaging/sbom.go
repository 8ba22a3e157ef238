package main

import (
	"cmp"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"
)

// component is an entry of a CycloneDX document.
type component struct {
	Type    string              `json:"type"`
	Name    string              `json:"name"`
	Version string              `json:"version"`
	PURL    string              `json:"purl,omitempty"`
	Hashes  []map[string]string `json:"hashes,omitempty"`
}

func library(ecosystem, name, version string) component {
	purl := "pkg:" + ecosystem + "/" + strings.ReplaceAll(name, "@", "%40") + "@" + url.QueryEscape(version)
	return component{Type: "library", Name: name, Version: version, PURL: purl}
}

// sbom returns a CycloneDX 1.6 bill of materials for a binary: the Go release and the modules that it links, and the
// npm packages in the console's bundle. It has no serial number, which would differ between builds.
func (r release) sbom(binaryPath string) ([]byte, error) {
	binary, err := os.ReadFile(binaryPath)
	if err != nil {
		return nil, err
	}
	info, err := buildinfo.ReadFile(binaryPath)
	if err != nil {
		return nil, err
	}
	components := []component{library("golang", "stdlib", strings.TrimPrefix(info.GoVersion, "go"))}
	for _, module := range info.Deps {
		used := cmp.Or(module.Replace, module)
		components = append(components, library("golang", used.Path, used.Version))
	}
	bundled, err := consolePackages()
	if err != nil {
		return nil, err
	}
	hash := map[string]string{"alg": "SHA-256", "content": fmt.Sprintf("%x", sha256.Sum256(binary))}
	kai := component{Type: "application", Name: "kai", Version: r.version, Hashes: []map[string]string{hash}}
	return json.MarshalIndent(map[string]any{
		"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1,
		"metadata":   map[string]any{"timestamp": r.time.Format(time.RFC3339), "component": kai},
		"components": append(components, bundled...),
	}, "", "  ")
}

// consolePackages returns the console's npm packages, except the tools that build and test it.
func consolePackages() (components []component, err error) {
	const lockFile = "node/internal/ops/web/ui/package-lock.json"
	text, err := os.ReadFile(lockFile)
	if err != nil {
		return nil, err
	}
	var lock struct {
		Packages map[string]struct {
			Version string
			Dev     bool
		}
	}
	if err := json.Unmarshal(text, &lock); err != nil {
		return nil, fmt.Errorf("%s: %w", lockFile, err)
	}
	for _, dir := range slices.Sorted(maps.Keys(lock.Packages)) {
		if p := lock.Packages[dir]; dir != "" && !p.Dev { // "" is the console itself
			nested := strings.Split(dir, "node_modules/")
			components = append(components, library("npm", nested[len(nested)-1], p.Version))
		}
	}
	return components, nil
}

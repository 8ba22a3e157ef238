package main

import (
	"bytes"
	"compress/gzip"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func TestChartHasTheReleasesVersionAndNoIgnoredFile(t *testing.T) {
	packaged, err := release{version: "v1.2.3"}.chart(os.DirFS(filepath.Join("../../../..", chartDir)))
	if err != nil || packaged.name != "kai-1.2.3.tgz" {
		t.Fatalf("got %q: %v", packaged.name, err)
	}
	compressed, err := gzip.NewReader(bytes.NewReader(packaged.data))
	if err != nil {
		t.Fatal(err)
	}
	archive, err := io.ReadAll(compressed)
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]bool{
		"version: 1.2.3\nappVersion: v1.2.3\n": true, "kai/templates/statefulset.yaml\x00": true,
		"\nversion: ": false, "kai/generate\x00": false,
	} {
		if bytes.Contains(archive, []byte(text)) != want {
			t.Errorf("the archive contains %q: %v", text, !want)
		}
	}
}

func TestChartRefusesIgnorePatterns(t *testing.T) {
	for _, pattern := range []string{"*.bak", "/templates/*.bak", "notes", "!/generate"} {
		_, err := release{version: "v1.2.3"}.chart(fstest.MapFS{".helmignore": {Data: []byte(pattern)}})
		if err == nil || !strings.Contains(err.Error(), "list whole paths") {
			t.Errorf("%s: got %v", pattern, err)
		}
	}
}

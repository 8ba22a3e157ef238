package terraform

import (
	"os/exec"
	"path/filepath"
	"testing"
)

// TestChartFilesAreCurrent needs no Helm, because a chart that lacks a new variable refuses it.
func TestChartFilesAreCurrent(t *testing.T) {
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "helm/generate-files", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, name := range []string{"variables.yaml", "fixed.yaml", "alerts.yaml"} {
		if read(t, filepath.Join(dir, name)) != read(t, "helm/files/"+name) {
			t.Errorf("helm/files/%s is out of date; run make manifests", name)
		}
	}
}

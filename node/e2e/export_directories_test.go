//go:build linux

package e2e

import (
	"encoding/json"
	"strings"
	"testing"
)

func exportFrom(t *testing.T, dirs ...string) (lines, messages string, code int) {
	t.Helper()
	args := []string{"export"}
	for _, dir := range dirs {
		args = append(args, "--from", dir)
	}
	return data(t, "", "", args...)
}

// judgeExport is judge for the output of kai export.
func (l *keyLedger) judgeExport(t *testing.T, lines string) (v keyVerdict) {
	t.Helper()
	seen := map[string]bool{}
	for line := range strings.Lines(lines) {
		var r struct {
			Key, Value string
			Deleted    bool
		}
		if err := json.Unmarshal([]byte(line), &r); err != nil || seen[r.Key] {
			t.Fatalf("a line of the export is invalid or repeats its key: %.80q: %v", line, err)
		}
		if r.Deleted { // the key is absent unless its value follows
			continue
		}
		seen[r.Key] = true
		v.add(r.Key, l.keys[r.Key], reply{word: "VALUE", value: r.Value})
	}
	for key, state := range l.keys {
		if !seen[key] {
			v.add(key, state, reply{word: "END"})
		}
	}
	return v
}

func TestExportDirectories(t *testing.T) { exportDirectoriesOf(t, "") }

func TestExportDirectoriesOfReleases(t *testing.T) {
	for _, commit := range []string{firstRelease, secondRelease, thirdRelease, fourthRelease, fifthRelease} {
		t.Run(commit, func(t *testing.T) { exportDirectoriesOf(t, older(t, commit)) })
	}
}

// exportDirectoriesOf has one node of a build miss a flush and later writes. With the directory of either other node,
// one killed and one stopped, its own must give what the cluster served.
func exportDirectoriesOf(t *testing.T, bin string) {
	c := prepare(t, 3, "KAI_PARTITIONS=8", "KAI_FLUSH_ALL=true", "KAI_EXPIRATION=true", "KAI_DRAIN_TIMEOUT=0s")
	c.useBuild(bin)
	c.found()
	stopped, killed, behind := c.nodes[0], c.nodes[1], c.nodes[2]
	c.fill(0, "flushed", 50)
	behind.kill()
	c.mustServe()
	c.flushAll(0)
	want := `{"key":"whole","value":"v","flags":7,"expires":4000000000}` + "\n" +
		`{"key":"large","value":"` + strings.Repeat("x", 700_000) + `"}` + "\n"
	mustData(t, stopped.client(), want, "import", "-")
	cl := c.client(0)
	for _, key := range c.fill(0, "deleted", 20) {
		must(t, cl, "DELETED", command{verb: "delete", key: key})
	}
	if _, messages, code := exportFrom(t, killed.data); code != 1 || !strings.Contains(messages, "is running") {
		t.Errorf("the export of a running node's directory exits with %d: %s", code, messages)
	}
	killed.kill()
	c.check(stopped.stop())
	for _, other := range []*node{stopped, killed} {
		got := mustData(t, "", "", "export", "--from", behind.data, "--from", other.data)
		sameLines(t, "with node "+other.name, got, want)
	}
	got, messages, code := exportFrom(t, stopped.data)
	sameLines(t, "one directory", got, want)
	if code != 1 || !strings.Contains(messages, "8 of 8 partitions may be incomplete or stale: 0-7") {
		t.Errorf("the export of one directory of three exits with %d: %s", code, messages)
	}
}

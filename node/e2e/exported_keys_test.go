//go:build linux

package e2e

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"

	"kai/node/internal/test/judge"
	"kai/node/internal/test/rig"
)

// markedKey repeats keyMark, so that it also appears whole where a key is cut off or wrapped, as in a hex dump.
func markedKey(i int) string { return fmt.Sprintf(`s/<é"%s:%d`, strings.Repeat(judge.KeyMark, 4), i) }

// mustFindEncodedKeys checks the search itself, with the output of real encoders.
func mustFindEncodedKeys(t *testing.T) {
	t.Helper()
	for offset := range 16 {
		key := []byte(strings.Repeat("\x00", offset) + markedKey(1))
		quoted, _ := json.Marshal(string(key))
		texts := []string{
			string(quoted), hex.Dump(key), url.QueryEscape(string(key)),
			base64.StdEncoding.EncodeToString(key[:offset+6+len(judge.KeyMark)]),
			base64.RawURLEncoding.EncodeToString(key),
		}
		for _, verb := range []string{"%s", "%q", "%+q", "%x", "%X", "% x", "%v", "%#v"} {
			texts = append(texts, fmt.Sprintf(verb, key))
		}
		for _, text := range texts {
			if judge.EncodingsOfKeys([]byte(text)) == nil {
				t.Fatalf("the search overlooks the key in %s", text)
			}
		}
	}
}

// collectBytes starts a collector. received returns all that was posted to a path; protobuf messages that follow each
// other decode as one.
func collectBytes(t *testing.T) (endpoint string, received func(path string) []byte) {
	var mu sync.Mutex
	bodies := map[string][]byte{}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			return // the node has stopped
		}
		mu.Lock()
		defer mu.Unlock()
		bodies[req.URL.Path] = append(bodies[req.URL.Path], body...)
	}))
	t.Cleanup(server.Close)
	return server.URL, func(path string) []byte {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(bodies[path])
	}
}

// storeUntilCompacted stores marked keys until the first node has compacted level 5 of its table into level 6.
// Earlier compactions are from level 0, and their key ranges show no client's key.
func (c *cluster) storeUntilCompacted() {
	c.T.Helper()
	const batch, most = 1000, 300_000
	var before float64 // the size of level 6 when level 5 came into use
	for from := 0; from < most; from += batch {
		var records strings.Builder
		for i := from; i < from+batch; i++ {
			fmt.Fprintf(&records, `{"key":%q,"value":"%3000d"}`+"\n", markedKey(i), i)
		}
		rig.MustRun(c.T, c.Nodes[0].Client(), records.String(), "import", "-")
		sizes, err := c.Nodes[0].Labelled("kai_store_level_bytes")
		switch last := sizes[`level="6"`]; {
		case err != nil:
			c.T.Fatal(err)
		case before == 0 && sizes[`level="5"`] > 0:
			before = last
		case before > 0 && last > before:
			c.T.Logf("level 5 is compacted after %d records", from+batch)
			return
		}
	}
	c.T.Fatalf("%d records have caused no compaction of level 5", most)
}

// TestNoKeyIsExported searches a node's spans, metrics and debug log for keys, after compactions, backups, a restore
// that fails because of one key, and the commands that name keys.
func TestNoKeyIsExported(t *testing.T) {
	rig.Wanted(t)
	mustFindEncodedKeys(t)
	endpoint, received := collectBytes(t)
	bucket := "file://" + t.TempDir()
	t.Setenv("KAI_BACKUP_URL", bucket)
	c := start(t, 1, withBucket(bucket, withLog("KAI_MEMORY_LIMIT=256MiB", "KAI_REQUEST_TIMEOUT=30s",
		"KAI_LOG_LEVEL=debug", "KAI_DRAIN_TIMEOUT=0s", "OTEL_EXPORTER_OTLP_ENDPOINT="+endpoint,
		"OTEL_EXPORTER_OTLP_COMPRESSION=none", "OTEL_BSP_SCHEDULE_DELAY=100",
		"OTEL_METRIC_EXPORT_INTERVAL=1000",
		"KAI_PARTITIONS=1024", // so many that the values stay in the table
	)...)...)
	n := c.Nodes[0]
	c.storeUntilCompacted()
	mustGet(t, c.Client(0), markedKey(0), fmt.Sprintf("%3000d", 0))
	c.MustKai("backup", "create", "--name", "one", "--admin", n.Admin())
	c.MustKai("key", "inspect", markedKey(0), "--admin", n.Admin())
	c.MustKai("key", "top", "--admin", n.Admin())
	rig.MustRun(t, n.Client(), "", "delete", "--prefix", markedKey(999), "--yes")
	c.MustKai("backup", "restore", "one", "--older", "--overwrite", "--key", markedKey(999), "--admin", n.Admin())
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}
	c.MustLaunch(n, "KAI_MAX_VALUE_BYTES=2999")
	c.mustBecomeReady(n)
	out, err := c.Kai("backup", "restore", "one", "--older", "--overwrite", "--key", markedKey(0), "--admin", n.Admin())
	if err == nil || !strings.Contains(out, judge.KeyMark) {
		t.Fatalf("the restore of a value above the limit must fail and name its key: %v: %s", err, out)
	}
	if err := n.Stop(); err != nil {
		t.Fatal(err)
	}

	mustHaveOwnSpans(t, received("/v1/traces"), "set", "snapshot", "snapshot.partition", "restore")
	for place, content := range map[string]struct {
		text   []byte
		sample string // shows that the text is complete and not compressed
	}{
		"spans":   {received("/v1/traces"), "kai.key_hash"},
		"metrics": {received("/v1/metrics"), "kai_store_level_files"},
		"log":     {[]byte(n.Logged()), "badger_info"},
	} {
		if !bytes.Contains(content.text, []byte(content.sample)) {
			t.Errorf("%s: %s is missing", place, content.sample)
		}
		if found := judge.EncodingsOfKeys(content.text); found != nil {
			t.Errorf("%s: keys appear as %q", place, found)
		}
	}
}

// mustHaveOwnSpans checks that exported has spans of all those names, and none that a library has made.
func mustHaveOwnSpans(t *testing.T, exported []byte, names ...string) {
	t.Helper()
	var all collector.ExportTraceServiceRequest
	if err := proto.Unmarshal(exported, &all); err != nil {
		t.Fatal(err)
	}
	foreign := map[string]int{}
	for _, resource := range all.ResourceSpans {
		for _, scope := range resource.ScopeSpans {
			for _, span := range scope.Spans {
				names = slices.DeleteFunc(names, func(name string) bool { return name == span.Name })
				if scope.Scope.GetName() != "kai" {
					foreign[span.Name]++
				}
			}
		}
	}
	if len(names) > 0 || len(foreign) > 0 {
		t.Errorf("missing spans: %q; spans of libraries: %v", names, foreign)
	}
}

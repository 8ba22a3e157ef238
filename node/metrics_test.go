package node

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/test/testwait"
)

func scrape(t *testing.T, admin string) string {
	t.Helper()
	r, err := http.Get("http://" + admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

// A running node serves every metric and stat that the reference lists.
func TestDocumentedMetricsAreServed(t *testing.T) {
	t.Parallel()
	url := "file://" + t.TempDir()
	bucket, err := OpenBucket(t.Context(), Config{}, url, true)
	if err != nil {
		t.Fatal(err)
	}
	defer bucket.Close()
	if err := backup.RecordDrill(t.Context(), bucket, backup.Drill{At: time.Now()}); err != nil {
		t.Fatal(err)
	}
	addrs, _ := runNodes(t, 1, func(int) map[string]string {
		return map[string]string{"KAI_BACKUP_URL": url, "KAI_BACKUP_CONTINUOUS": "200ms"}
	})
	var metrics string
	testwait.Until(t, "the node knows a snapshot, a recovery point, the drill and its verdict", func() bool {
		metrics = scrape(t, addrs[3])
		return strings.Contains(metrics, "\nkai_backup_age_seconds ") &&
			strings.Contains(metrics, "\nkai_backup_recovery_point_age_seconds ") &&
			strings.Contains(metrics, "\nkai_backup_drill_success ") && strings.Contains(metrics, "\nkai_health_verdict ")
	})
	if problems, err := promlint.New(strings.NewReader(metrics)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}
	page, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	stats := ask(t, addrs[0], "stats\r\n")
	rows := regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\w+) \\| ([^|]*) \\| `?(\\w*)").FindAllStringSubmatch(string(page), -1)
	if len(rows) < 50 {
		t.Fatalf("the reference lists %d metrics", len(rows))
	}
	for _, row := range rows {
		name, kind, labels, stat := row[1], row[2], row[3], row[4]
		if labels == "" && !strings.Contains(metrics, fmt.Sprintf("# TYPE %s %s\n", name, kind)) {
			t.Errorf("%s is not served as a %s", name, kind)
		}
		if stat != "" && !strings.Contains(stats, "STAT "+stat+" ") {
			t.Errorf("stats lacks %s", stat)
		}
	}
	for _, stat := range regexp.MustCompile(`kai_backup_\w+`).FindAllString(stats, -1) {
		if !strings.Contains(string(page), "`"+stat+"`") {
			t.Errorf("%s has no metric", stat)
		}
	}
}

// Operators ask most when the disk hangs. Here, a look at the disk would find no directory.
func TestStatusDoesNotAskTheDisk(t *testing.T) {
	dir := t.TempDir() + "/data"
	cfg, err := Load(map[string]string{"KAI_DATA_DIR": dir})
	if err != nil {
		t.Fatal(err)
	}
	checked := errors.New("checked")
	err = Run(t.Context(), cfg, Options{Logger: slog.New(slog.DiscardHandler), Identified: func(self Self) error {
		if err := os.Rename(dir, dir+".away"); err != nil {
			return err
		}
		if n, err := testutil.GatherAndCount(self.Metrics, "kai_disk_free_bytes"); n != 1 || err != nil {
			t.Errorf("%d samples of free space, error %v", n, err)
		}
		return errors.Join(checked, os.Rename(dir+".away", dir))
	}})
	if !errors.Is(err, checked) {
		t.Error(err)
	}
}

func TestStatusAndMetricsShowRefusalsZonesAndDepartures(t *testing.T) {
	t.Parallel()
	addrs, stops := runNodes(t, 3, func(i int) map[string]string {
		return map[string]string{"KAI_ZONE": "aab"[i : i+1], "KAI_EXPIRATION": "false"}
	})
	ask(t, addrs[0], "set k 0 60 1 noreply\r\nv\r\n")
	stops[2]()
	var st console.Status
	testwait.Until(t, "the stopped node is reported as left", func() bool {
		return get(addrs[3], "status", &st) &&
			slices.ContainsFunc(st.Nodes, func(n console.Node) bool { return n.State == console.NodeLeft })
	})
	if len(st.Refusals) != 1 || !strings.Contains(st.Refusals[0].Fix, "KAI_EXPIRATION") || st.SingleZoneQuorum != 64 {
		t.Fatalf("refusals %+v, %d partitions depend on one zone", st.Refusals, st.SingleZoneQuorum)
	}
	metrics := scrape(t, addrs[3])
	self := st.Nodes[slices.IndexFunc(st.Nodes, func(n console.Node) bool { return n.ID == st.NodeID })]
	if want := fmt.Sprintf("node_id=%q,node_name=%q", self.ID, self.Name); !strings.Contains(metrics, want) {
		t.Errorf("metrics lack %s", want)
	}
	for _, want := range []string{
		fmt.Sprintf("kai_refusals_total{cause=%q} 1", st.Refusals[0].Cause),
		"kai_single_zone_quorum_partitions 64", `kai_nodes{state="left"} 1`, `kai_nodes{state="dead"} 0`,
	} {
		if !strings.Contains(metrics, "\n"+want+"\n") {
			t.Errorf("metrics lack %s", want)
		}
	}
}

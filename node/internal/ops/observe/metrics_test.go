package observe

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/replication/repair"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/reference"
)

func TestMetricsReference(t *testing.T) {
	var page strings.Builder
	page.WriteString("# Metrics\n\n" +
		"`GET /metrics` on the admin port serves these metrics, plus `go_*` and `process_*`. In the OpenMetrics format,\n" +
		"each bucket of `kai_command_duration_seconds` has a recently recorded request as its exemplar. The Stats\n" +
		"column names the same number in the memcache `stats` command. See also [monitoring](../monitoring.md).\n\n" +
		"| Metric | Type | Labels | Stats | Meaning |\n|---|---|---|---|---|\n")
	for _, m := range metrics {
		if strings.HasSuffix(m.name, "_total") != (m.kind == counter) || !strings.HasSuffix(m.help, ".") {
			t.Errorf("%s: exactly the counters end in _total, and each help text ends in a period", m.name)
		}
		kind := map[any]string{counter: "counter", gauge: "gauge", histogram: "histogram"}[m.kind]
		stat := ""
		if m.stat != "" {
			stat = "`kai_" + m.stat + "`"
		}
		fmt.Fprintf(&page, "| `kai_%s` | %s | %s | %s | %s |\n", m.name, kind, strings.Join(m.labels, ", "), stat, m.help)
	}
	reference.Check(t, "../../../../docs/reference/metrics.md", page.String())
}

func TestStatsAreMetrics(t *testing.T) {
	byStat := newCollector(nil).byStat
	check := func(stat string, _ uint64) {
		if _, ok := byStat[stat]; !ok {
			t.Errorf("stat %s has no metric", stat)
		}
	}
	c := &Cluster{
		Coordinator: new(quorum.Counters), Replica: new(replica.Counters), Repair: new(repair.Counters),
		Transfers: new(placement.Counters), Hints: repair.NewHints(2, 2),
		Purging: func() repair.Backlog { return repair.Backlog{} }, Unreachable: func() int { return 0 },
	}
	measureRequests(c, failures{}, check)
	measureBackground(c, check)
	measureStore(store.Stats{}, check)
}

func TestFailuresAreLogged(t *testing.T) {
	var out strings.Builder
	log := slog.New(slog.NewTextHandler(&out, nil))
	before := failures{1, 1, 1, 1}
	if before.logSince(before, log); out.Len() > 0 {
		t.Errorf("logged without new failures:\n%s", &out)
	}
	failures{unavailable: 8, unknown: 3, clockRejects: 6, rejected: 4}.logSince(before, log)
	for _, want := range []string{"not_applied=7 outcome_unknown=2\n", "refused=5\n", "turned_away=3\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in\n%s", want, &out)
		}
	}
}

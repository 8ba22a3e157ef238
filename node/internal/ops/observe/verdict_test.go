package observe

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"kai/node/console"
	"kai/node/internal/ops/health"
)

func verdictSamples(t *testing.T, o *health.Observation) string {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(to chan<- prometheus.Metric) {
		scrape{newCollector(nil), to}.verdict(o)
	}))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var samples strings.Builder
	for _, family := range families {
		for _, m := range family.GetMetric() {
			fmt.Fprint(&samples, family.GetName())
			for _, label := range m.GetLabel() {
				fmt.Fprintf(&samples, " %s=%q", label.GetName(), label.GetValue())
			}
			fmt.Fprintln(&samples, "", m.GetGauge().GetValue())
		}
	}
	return samples.String()
}

func TestVerdictAndFindingsBecomeMetrics(t *testing.T) {
	if got := verdictSamples(t, nil); got != "" {
		t.Errorf("without an assessment:\n%s", got)
	}
	got := verdictSamples(t, &health.Observation{
		Nodes: []console.Node{{ID: "a", Name: "kai-2"}, {ID: "b", Name: "kai-1"}, {ID: "c"}, {ID: "d", Name: "kai-4"}},
		Health: console.Health{At: time.Unix(600, 0), Verdict: console.Degraded, Findings: []console.Finding{
			{ID: "node_down", Severity: console.SeverityError, Nodes: []string{"d", "c", "b", "a"}},
			{ID: "settings_differ", Severity: console.SeverityWarning, Nodes: []string{"a"}},
			{ID: "settings_differ", Severity: console.SeverityWarning, Nodes: []string{"a", "b"}},
			{ID: "no_backups", Severity: console.SeverityWarning},
		}},
	})
	const want = `kai_health_finding finding="no_backups" nodes="" severity="warning" 1
kai_health_finding finding="node_down" nodes="c, kai-1, kai-2, ..." severity="error" 1
kai_health_finding finding="settings_differ" nodes="kai-1, kai-2" severity="warning" 1
kai_health_timestamp_seconds 600
kai_health_verdict 1
`
	if got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}

//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"kai/telemetry/dashboards"
)

// grafanaBoard stands in for Grafana: it turns the queries of a generated dashboard into requests.
type grafanaBoard struct {
	Panels []struct {
		Title   string
		Targets []grafanaQuery
	}
	Templating struct {
		List []struct {
			Name, AllValue string
			Current        struct{ Value string }
		}
	}
}

// grafanaQuery has the fields that Grafana's Prometheus and Jaeger data sources read.
type grafanaQuery struct {
	Expr     string
	Exemplar bool

	QueryType, Query, Service, Tags, MinDuration string
	Limit                                        int
}

func grafanaBoards(t *testing.T) map[string]grafanaBoard {
	t.Helper()
	files, err := dashboards.All()
	if err != nil {
		t.Fatal(err)
	}
	boards := map[string]grafanaBoard{}
	for name, text := range files {
		var b grafanaBoard
		if err := json.Unmarshal(text, &b); err != nil {
			t.Fatal(name, err)
		}
		boards[strings.TrimSuffix(name, ".json")] = b
	}
	return boards
}

// query returns the first query of the panel with that title.
func (b grafanaBoard) query(t *testing.T, title string) grafanaQuery {
	t.Helper()
	for _, p := range b.Panels {
		if p.Title == title {
			return p.Targets[0]
		}
	}
	t.Fatalf("the dashboard has no panel %q", title)
	return grafanaQuery{}
}

// expand replaces variables with the chosen values, or else with their defaults.
func (b grafanaBoard) expand(text string, chosen map[string]string) string {
	return os.Expand(text, func(name string) string {
		if value, ok := chosen[name]; ok {
			return value
		}
		for _, v := range b.Templating.List {
			if v.Name == name && v.Current.Value == "$__all" {
				return v.AllValue
			} else if v.Name == name {
				return v.Current.Value
			}
		}
		return "$" + name
	})
}

// searchParameters builds what the Jaeger data source sends for a search. It converts the tags from logfmt to JSON.
func (b grafanaBoard) searchParameters(q grafanaQuery, chosen map[string]string) url.Values {
	tags := map[string]string{}
	for pair := range strings.FieldsSeq(b.expand(q.Tags, chosen)) {
		key, value, _ := strings.Cut(pair, "=")
		tags[key] = value
	}
	encoded, _ := json.Marshal(tags)
	parameters := url.Values{
		"service": {b.expand(q.Service, chosen)}, "tags": {string(encoded)}, "limit": {fmt.Sprint(q.Limit)},
	}
	if q.MinDuration != "" {
		parameters.Set("minDuration", b.expand(q.MinDuration, chosen))
	}
	return parameters
}

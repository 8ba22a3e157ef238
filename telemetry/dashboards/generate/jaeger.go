package main

import (
	"github.com/grafana/grafana-foundation-sdk/go/cog"
	"github.com/grafana/grafana-foundation-sdk/go/cog/variants"
	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"github.com/grafana/grafana-foundation-sdk/go/table"
)

// jaegerQuery is a query of Grafana's Jaeger data source, for which the SDK has no builder.
func jaegerQuery(fields variants.UnknownDataquery) cog.Builder[variants.Dataquery] {
	fields["refId"], fields["datasource"] = "A", tracesSource
	return variants.NewUnknownDataqueryBuilderFromObject(fields)
}

// search lists the traces in which a single span has all the tags and lasted at least minDuration.
type search struct {
	title, about string
	tags         string // in logfmt
	minDuration  string
	width        uint32
}

func (s search) size() (width, height uint32) { return s.width, 7 }

// showTrace reopens the traces dashboard with the clicked trace, and keeps the other variables.
const showTrace = "/d/kai-traces?var-trace_id=${__value.raw}&${__url_time_range}&${datasource:queryparam}" +
	"&${job:queryparam}&${instance:queryparam}&${traces:queryparam}&${service:queryparam}" +
	"&${replica:queryparam}&${slow_call:queryparam}"

func (s search) builder() cog.Builder[dashboard.Panel] {
	fields := variants.UnknownDataquery{"queryType": "search", "service": "$service", "tags": s.tags, "limit": 50}
	if s.minDuration != "" {
		fields["minDuration"] = s.minDuration
	}
	link := map[string]string{"title": "Show this trace", "url": showTrace}
	return table.NewPanelBuilder().Title(s.title).Description(s.about).Datasource(tracesSource).
		WithTarget(jaegerQuery(fields)).NoValue("No traces").CellHeight(common.TableCellHeightSm).
		OverrideByName("traceID", []dashboard.DynamicConfigValue{{Id: "links", Value: []any{link}}})
}

// waterfall shows the trace that the variable trace_id names.
type waterfall struct{ width, height uint32 }

func (w waterfall) size() (width, height uint32) { return w.width, w.height }

func (waterfall) builder() cog.Builder[dashboard.Panel] {
	return dashboard.NewPanelBuilder().Type("traces").Title("Trace $trace_id").Datasource(tracesSource).
		Description("Click a trace ID or an exemplar, or paste an ID from kai trace into Trace ID. " +
			"Until then, this panel has no data.").
		WithTarget(jaegerQuery(variants.UnknownDataquery{"query": "$trace_id"}))
}

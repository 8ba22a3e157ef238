//go:build linux

package e2e

import (
	"compress/gzip"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metricscollector "go.opentelemetry.io/proto/otlp/collector/metrics/v1"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	metrics "go.opentelemetry.io/proto/otlp/metrics/v1"
	resource "go.opentelemetry.io/proto/otlp/resource/v1"
	"go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// receiver takes spans and metrics over OTLP, as a collector does: by HTTP, and by gRPC.
type receiver struct {
	*httptest.Server
	grpc    string // its URL
	mu      sync.Mutex
	spans   []exported
	metrics map[string]map[string]*metrics.Metric // by service.instance.id and name
}

type exported struct {
	*v1.Span
	node     string            // of the span's request
	resource map[string]string // of who exported it
}

func receive(t *testing.T) *receiver {
	r := &receiver{metrics: map[string]map[string]*metrics.Metric{}}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		var body io.Reader = req.Body
		if req.Header.Get("Content-Encoding") == "gzip" {
			var err error
			if body, err = gzip.NewReader(body); err != nil {
				http.Error(w, err.Error(), http.StatusBadRequest)
				return
			}
		}
		content, err := io.ReadAll(body)
		switch req.URL.Path {
		case "/v1/traces":
			var batch collector.ExportTraceServiceRequest
			if err = errors.Join(err, proto.Unmarshal(content, &batch)); err == nil {
				r.take(&batch)
			}
		case "/v1/metrics":
			var batch metricscollector.ExportMetricsServiceRequest
			if err = errors.Join(err, proto.Unmarshal(content, &batch)); err == nil {
				r.takeMetrics(&batch)
			}
		default:
			err = errors.New("no such path")
		}
		if err != nil {
			http.Error(w, fmt.Sprint(req.URL.Path, err), http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/x-protobuf")
	}))
	t.Cleanup(r.Close)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	collector.RegisterTraceServiceServer(server, grpcTraces{r: r})
	metricscollector.RegisterMetricsServiceServer(server, grpcMetrics{r: r})
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(ln) })
	t.Cleanup(func() { server.Stop(); serving.Wait() })
	r.grpc = "http://" + ln.Addr().String()
	return r
}

type grpcTraces struct {
	collector.UnimplementedTraceServiceServer
	r *receiver
}

// Export implements the service.
func (g grpcTraces) Export(_ context.Context, batch *collector.ExportTraceServiceRequest) (*collector.ExportTraceServiceResponse, error) {
	g.r.take(batch)
	return &collector.ExportTraceServiceResponse{}, nil
}

type grpcMetrics struct {
	metricscollector.UnimplementedMetricsServiceServer
	r *receiver
}

// Export implements the service.
func (g grpcMetrics) Export(_ context.Context, batch *metricscollector.ExportMetricsServiceRequest) (*metricscollector.ExportMetricsServiceResponse, error) {
	g.r.takeMetrics(batch)
	return &metricscollector.ExportMetricsServiceResponse{}, nil
}

func described(r *resource.Resource) map[string]string {
	all := map[string]string{}
	for _, a := range r.GetAttributes() {
		all[a.Key] = a.Value.GetStringValue()
	}
	return all
}

func (r *receiver) take(batch *collector.ExportTraceServiceRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, rs := range batch.ResourceSpans {
		of := described(rs.Resource)
		for _, ss := range rs.ScopeSpans {
			for _, s := range ss.Spans {
				e := exported{Span: s, resource: of}
				e.node = e.text("kai.node.id")
				r.spans = append(r.spans, e)
			}
		}
	}
}

func (r *receiver) takeMetrics(batch *metricscollector.ExportMetricsServiceRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, rm := range batch.ResourceMetrics {
		by := described(rm.Resource)["service.instance.id"]
		if r.metrics[by] == nil {
			r.metrics[by] = map[string]*metrics.Metric{}
		}
		for _, sm := range rm.ScopeMetrics {
			for _, m := range sm.Metrics {
				r.metrics[by][m.Name] = m
			}
		}
	}
}

// named are the spans of that name.
func (r *receiver) named(name string) (all []exported) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.spans {
		if s.Name == name {
			all = append(all, s)
		}
	}
	return all
}

// nodes are the instances that have a part in a trace, by id; an error if a span of it hangs below one that is not there.
func (r *receiver) nodes(trace []byte) (map[string]bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids, there := map[string]bool{}, map[string]bool{"": true}
	for _, s := range r.spans {
		if string(s.TraceId) == string(trace) {
			ids[s.resource["service.instance.id"]], there[string(s.SpanId)] = true, true
		}
	}
	for _, s := range r.spans {
		if string(s.TraceId) == string(trace) && !there[string(s.ParentSpanId)] {
			return ids, fmt.Errorf("%s hangs below %x, which is not there", s.Name, s.ParentSpanId)
		}
	}
	return ids, nil
}

// text is an attribute of a span.
func (e exported) text(key string) string {
	for _, a := range e.Attributes {
		if a.Key == key {
			if a.Value.GetBoolValue() {
				return "true"
			}
			return a.Value.GetStringValue()
		}
	}
	return ""
}

// TestTraces: three nodes export their requests to a collector: a fast get, a set that one node asks another to run (one trace on all three), a cas that fails, a set
// with one replica down and the hint that comes of it, a get that finds replicas to differ, and requests that time out. So they do with what they do by themselves: a move,
// a snapshot. Their metrics go there as well.
func TestTraces(t *testing.T) {
	to := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", to.URL)
	t.Setenv("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", to.grpc)
	t.Setenv("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "grpc")
	t.Setenv("OTEL_METRIC_EXPORT_INTERVAL", "500")
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "200")
	url := "file://" + t.TempDir()
	c := start(t, 3, "KAI_PARTITIONS=64", "KAI_TRACE_RATIO=1", "KAI_REQUEST_TIMEOUT=1s", "KAI_ZONE=z1", "KAI_BACKUP_URL="+url, "KAI_BACKUP_INTERVAL=0")
	ids := map[string]string{}
	for _, n := range c.Nodes {
		st, err := n.Own()
		if err != nil {
			t.Fatal(err)
		}
		ids[st.ID] = n.Name
	}
	find := func(what, op, outcome string, ok func(tree) bool) {
		t.Helper()
		rig.Eventually(t, rig.Slow, what, func() error {
			all := to.trees(op, outcome)
			for _, x := range all {
				if ok(x) {
					t.Logf("%s:\n%s", what, x)
					return nil
				}
			}
			if len(all) > 0 {
				return fmt.Errorf("not among %d traces of %s %s, such as\n%s", len(all), op, outcome, all[len(all)-1])
			}
			return fmt.Errorf("no trace of %s %s among %d spans", op, outcome, len(to.spans))
		})
	}
	// every waits for the traces of that many requests, all of which must pass the check.
	every := func(count int, op, outcome string, check func(tree) error) {
		t.Helper()
		rig.Eventually(t, rig.Slow, "the traces of every "+op, func() error {
			all := slices.DeleteFunc(to.trees(op, outcome), func(x tree) bool { return len(x.root.ParentSpanId) > 0 })
			if len(all) < count {
				return fmt.Errorf("%d of %d have arrived", len(all), count)
			}
			for _, x := range all {
				if err := check(x); err != nil {
					return fmt.Errorf("%w:\n%s", err, x)
				}
			}
			return nil
		})
	}
	const keys = 12 // some of their coordinators are other nodes
	c.awaitLinks()  // a node serves as soon as a quorum is linked
	a := c.Client(0)
	for i := range keys {
		must(t, a, "STORED", rig.Command{Verb: "set", Key: fmt.Sprint("traced-", i), Value: "v"})
	}
	every(keys, "set", "stored", func(x tree) error {
		nodes, err := to.nodes(x.root.TraceId)
		if err == nil && len(nodes) != 3 {
			err = fmt.Errorf("%d nodes have a part", len(nodes))
		}
		return err
	})
	for i := range keys {
		key := fmt.Sprint("traced-", i)
		c.awaitReplicas(c.Nodes[0], key, console.KeyAgreed, "present", "present", "present")
		if r := decided(t, a, rig.Command{Verb: "get", Key: key}); r.Value != "v" {
			t.Fatal(r)
		}
	}
	hedges, err := c.Nodes[0].Metric("kai_hedged_reads_total")
	if err != nil {
		t.Fatal(err)
	}
	hedged := map[string]bool{}
	every(keys, "get", "found", func(x tree) error {
		if len(x.phases["quorum.read"]) > 2 {
			hedged[string(x.root.TraceId)] = true
		}
		return x.checkFastGet(ids)
	})
	if len(hedged) > int(hedges) {
		t.Errorf("%d gets asked a third replica, but only %d were hedged", len(hedged), hedges)
	}
	find("a set that another node ran", "set", "stored", func(x tree) bool {
		if len(x.phases["forward"]) != 1 || x.root.text("kai.forwarded") != "" {
			return false
		}
		for _, y := range to.trees("set", "stored") {
			if string(y.root.ParentSpanId) == string(x.phases["forward"][0].SpanId) && string(y.root.TraceId) == string(x.root.TraceId) && y.root.node != x.root.node && y.root.text("kai.forwarded") == "true" && len(y.phases["quorum.write"]) >= 3 {
				t.Logf("and its other part:\n%s", y)
				return true
			}
		}
		return false
	})
	if r, _ := a.Do(rig.Command{Verb: "cas", Key: "traced-1", Value: "w", Token: 7}); r.Word != "EXISTS" {
		t.Fatal(r)
	}
	find("a cas that fails", "cas", "exists", func(x tree) bool {
		return x.root.Status.GetCode() != v1.Status_STATUS_CODE_ERROR && len(x.phases) > 0
	})

	// What all nodes do together is one trace.
	together := func(what, name string, more int) {
		t.Helper()
		rig.Eventually(t, rig.Slow, what, func() error {
			for _, s := range to.named(name) {
				if nodes, err := to.nodes(s.TraceId); err == nil && len(nodes) >= more && s.EndTimeUnixNano >= s.StartTimeUnixNano {
					t.Logf("%s: %x, %d nodes", what, s.TraceId, len(nodes))
					return nil
				}
			}
			return fmt.Errorf("%d spans %s, none with a trace of %d nodes", len(to.named(name)), name, more)
		})
	}
	c.MustKai("backup", "create", "--url", url, "--name", "one", "--admin", c.Nodes[0].Admin())
	together("a snapshot", "snapshot.partition", 3)
	named := false
	for _, s := range to.named("snapshot") {
		named = named || strings.Contains(linesWith(c.Nodes[0], t, "snapshot complete"), `"trace_id":"`+hex.EncodeToString(s.TraceId)+`"`)
	}
	if !named {
		t.Errorf("no snapshot's trace is in %s", linesWith(c.Nodes[0], t, "snapshot complete"))
	}
	rig.Eventually(t, rig.Slow, "metrics", func() error {
		to.mu.Lock()
		defer to.mu.Unlock()
		for id, name := range ids {
			have := to.metrics[id]
			gets, took := have["kai_gets_total"].GetSum(), have["kai_command_duration_seconds"].GetHistogram()
			if gets == nil || !gets.IsMonotonic || name == "a" && (gets.DataPoints[0].GetAsDouble() < 12 || took == nil || len(took.DataPoints[0].BucketCounts) < 10) {
				return fmt.Errorf("%s has sent %d metrics; gets %v", name, len(have), gets)
			}
		}
		for _, p := range to.metrics[a0(ids)]["kai_command_duration_seconds"].GetHistogram().DataPoints {
			for _, e := range p.Exemplars {
				if len(e.TraceId) == 16 && len(e.SpanId) == 8 {
					return nil
				}
			}
		}
		return errors.New("no exemplar names a trace")
	})
	body, err := fetch("http://"+c.Nodes[0].Admin()+"/metrics", "application/openmetrics-text; version=1.0.0")
	if err != nil || !strings.Contains(body, `trace_id="`) {
		t.Errorf("%v; OpenMetrics without exemplars, in %d bytes", err, len(body))
	}

	down := c.Nodes[2]
	down.Kill()
	c.awaitLinks()
	for i := range 3000 {
		_, _ = a.Do(rig.Command{Verb: "set", Key: fmt.Sprint("traced-", i), Value: "newer"})
	}
	find("a set with one replica down", "set", "stored", func(x tree) bool {
		for _, s := range x.phases["quorum.write"] {
			if ids[s.text("kai.peer.id")] == down.Name && s.text("kai.status") == "unreachable" && s.Status.GetCode() == v1.Status_STATUS_CODE_ERROR {
				return len(x.phases["quorum.write"]) >= 3 && strings.Contains(x.root.list("kai.kept_for"), "hinted")
			}
		}
		return false
	})
	if err := down.Start(); err != nil {
		t.Fatal(err)
	}
	if err := down.AwaitReady(rig.Slow); err != nil {
		t.Fatal(err)
	}
	back := c.Client(2)
	for i := 2999; i > 2000; i-- {
		_, _ = back.Do(rig.Command{Verb: "get", Key: fmt.Sprint("traced-", i)})
	}
	find("a get that found replicas to differ", "get", "found", func(x tree) bool {
		stale := 0
		for _, s := range x.phases["quorum.read"] {
			if s.text("kai.stale") == "true" && ids[s.text("kai.peer.id")] == down.Name {
				stale++
			}
		}
		return stale > 0 && strings.Contains(x.root.list("kai.kept_for"), "diverged")
	})
	rig.Eventually(t, rig.Slow, "a hint is linked to the set it comes of", func() error {
		sets := map[string]bool{}
		for _, s := range to.named("set") {
			sets[string(s.SpanId)] = true
		}
		all := to.named("hints")
		for _, h := range all {
			for _, l := range h.Links {
				if sets[string(l.SpanId)] && ids[h.text("kai.peer.id")] == down.Name {
					return nil
				}
			}
		}
		return fmt.Errorf("%d hand-overs of hints", len(all))
	})

	c.join()
	together("a move", "pull", 2)

	c.Nodes[1].Pause()
	down.Pause()
	// Only about half of the keys have a replica on both paused nodes.
	for i := range 100 {
		got, _ := a.Do(rig.Command{Verb: "get", Key: fmt.Sprint("traced-", i)})
		_, _ = a.Do(rig.Command{Verb: "set", Key: fmt.Sprint("traced-", i), Value: "late"})
		if got.Fate != rig.Definite {
			break
		}
	}
	late := func(x tree, phase string) bool {
		waited := 0
		for _, s := range x.phases[phase] {
			if st := s.text("kai.status"); st == "timed_out" || st == "none yet" {
				waited++
			}
		}
		return x.root.Status.GetCode() == v1.Status_STATUS_CODE_ERROR && x.root.EndTimeUnixNano-x.root.StartTimeUnixNano >= uint64(900*time.Millisecond) && waited > 0
	}
	find("a get that timed out", "get", "unavailable", func(x tree) bool { return x.root.text("error.type") == "unavailable" && late(x, "quorum.read") })
	c.Nodes[1].Resume()
	down.Resume()
	// What clients store under which name is nobody's business.
	to.mu.Lock()
	for _, s := range to.spans {
		if text := s.String(); strings.Contains(text, "traced-") || strings.Contains(text, "newer") {
			t.Fatalf("a key or a value is in a span: %s", text)
		}
	}
	to.mu.Unlock()
	for _, n := range c.Nodes {
		if line := linesWith(n, t, "traced-"); line != "" {
			t.Errorf("a key is in a log: %s", line)
		}
	}
}

// linesWith are the lines of the node's log that contain text.
func linesWith(n *rig.Node, t *testing.T, text string) (lines string) {
	t.Helper()
	all, err := os.ReadFile(n.Log)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(all)) {
		if strings.Contains(line, text) {
			lines += line
		}
	}
	return lines
}

// TestTracesByGRPC: spans by gRPC, metrics by HTTP.
func TestTracesByGRPC(t *testing.T) {
	to := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", to.URL)
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", to.grpc)
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "grpc")
	t.Setenv("OTEL_METRIC_EXPORT_INTERVAL", "500")
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "200")
	t.Setenv("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=test")
	c := start(t, 1, "KAI_TRACE_RATIO=1")
	must(t, c.Client(0), "STORED", rig.Command{Verb: "set", Key: "k", Value: "v"})
	rig.Eventually(t, rig.Slow, "a span and a metric", func() error {
		spans := to.named("set")
		to.mu.Lock()
		defer to.mu.Unlock()
		if len(spans) == 0 || len(to.metrics) != 1 {
			return fmt.Errorf("%d spans, metrics of %d nodes", len(spans), len(to.metrics))
		}
		if r := spans[0].resource; r["deployment.environment.name"] != "test" || r["service.instance.id"] == "" || r["host.name"] == "" || r["kai.cluster"] != "e2e" {
			return fmt.Errorf("described as %v", r)
		}
		return nil
	})
}

// a0 is the id of node a.
func a0(ids map[string]string) string {
	for id, name := range ids {
		if name == "a" {
			return id
		}
	}
	return ""
}

// list is an attribute of a span that has several values.
func (e exported) list(key string) (all string) {
	for _, a := range e.Attributes {
		if a.Key == key {
			for _, v := range a.Value.GetArrayValue().GetValues() {
				all += " " + v.GetStringValue()
			}
		}
	}
	return all
}

func fetch(url, accept string) (string, error) {
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	req.Header.Set("Accept", accept)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return string(body), err
}

// A collector that takes connections and never answers keeps no node from stopping, and its stop is a clean one.
func TestStopsWithoutItsCollector(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://"+ln.Addr().String())
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
	t.Setenv("OTEL_METRIC_EXPORT_INTERVAL", "100")
	c := start(t, 1, "KAI_TRACE_RATIO=1")
	must(t, c.Client(0), "STORED", rig.Command{Verb: "set", Key: "k", Value: "v"})
	_ = ln.(*net.TCPListener).SetDeadline(time.Now().Add(rig.Slow))
	for range 2 { // the exports of metrics and of traces
		conn, err := ln.Accept()
		if err != nil {
			t.Fatal("the node did not start an export:", err)
		}
		defer conn.Close()
	}
	if err := c.Nodes[0].Stop(); err != nil {
		t.Error(err)
	}
}

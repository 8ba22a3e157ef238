//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"kai/node/internal/test/rig"
)

// startExporting starts three nodes that export to Jaeger with the default sampling: b by gRPC, the others by HTTP.
func startExporting(t *testing.T, j jaeger, env ...string) *cluster {
	t.Helper()
	c := prepare(t, 3, append(env, "KAI_PARTITIONS=64", "OTEL_BSP_SCHEDULE_DELAY=100")...)
	for _, n := range c.Nodes {
		export := []string{"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=" + j.otlpHTTP() + "/v1/traces"}
		if n.Name == "b" {
			export = []string{"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=" + j.otlpGRPC(), "OTEL_EXPORTER_OTLP_PROTOCOL=grpc"}
		}
		n.Env = slices.Concat(n.Env, export)
	}
	return c.found()
}

// below sends mg, or ms with a value, as part of an application's trace, and returns the first line of the reply.
func below(c *rig.Client, t *testing.T, traceID, spanID, key, value string) string {
	t.Helper()
	request := fmt.Sprintf("mg %s P00-%s-%s-01\r\n", key, traceID, spanID)
	if value != "" {
		request = fmt.Sprintf("ms %s %d P00-%s-%s-01\r\n%s\r\n", key, len(value), traceID, spanID, value)
	}
	_ = c.Conn.SetDeadline(time.Now().Add(rig.Slow))
	if _, err := c.Conn.Write([]byte(request)); err != nil {
		t.Fatal(err)
	}
	line, err := c.Line()
	if err != nil {
		t.Fatal(err)
	}
	return line
}

// inNewTrace is below with a random trace ID, so that the test knows which trace a search has to find.
func inNewTrace(c *rig.Client, t *testing.T, key, value string) (traceID, reply string) {
	t.Helper()
	traceID = fmt.Sprintf("%016x%016x", rand.Uint64()|1<<63, rand.Uint64())
	return traceID, below(c, t, traceID, "00000000000000a1", key, value)
}

// setMany writes numbered keys in one pipeline.
func setMany(c *rig.Client, t *testing.T, prefix string, keys int) {
	t.Helper()
	var pipeline []byte
	for i := range keys {
		pipeline = fmt.Appendf(pipeline, "set %s%d 0 0 1\r\nv\r\n", prefix, i)
	}
	_ = c.Conn.SetDeadline(time.Now().Add(rig.Slow))
	_, err := c.Conn.Write(pipeline)
	for i := 0; i < keys && err == nil; i++ {
		_, err = c.Line()
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestJaeger(t *testing.T) {
	j := startJaeger(t)
	c := startExporting(t, j)
	c.awaitLinks() // a node serves as soon as a quorum is linked
	a := c.Client(0)

	t.Run("one trace has spans of three nodes", func(t *testing.T) {
		must(t, a, "STORED", rig.Command{Verb: "set", Key: "plain", Value: "v"})
		rig.Eventually(t, rig.Slow, "a set is traced on all nodes", func() error {
			found, err := j.search(url.Values{"service": {"kai"}, "operation": {"set"}})
			for _, tr := range found {
				if err = tr.spansNodes("set", 3); err == nil {
					t.Logf("trace %s has %d spans", tr.TraceID, len(tr.Spans))
					return nil
				}
			}
			return fmt.Errorf("none of %d traces: %v", len(found), err)
		})
	})

	t.Run("an application's span is the root", func(t *testing.T) {
		exporter, err := otlptracehttp.New(t.Context(), otlptracehttp.WithEndpointURL(j.otlpHTTP()+"/v1/traces"))
		if err != nil {
			t.Fatal(err)
		}
		application := sdktrace.NewTracerProvider(sdktrace.WithSyncer(exporter))
		defer application.Shutdown(context.Background())
		_, span := application.Tracer("shop").Start(t.Context(), "checkout")
		id := span.SpanContext().TraceID().String()
		below(a, t, id, span.SpanContext().SpanID().String(), "cart", "v")
		span.End()
		rig.Eventually(t, rig.Slow, "the application's trace continues on all nodes", func() error {
			tr, err := j.trace(id)
			if err != nil {
				return err
			}
			return tr.spansNodes("checkout", 3)
		})
	})

	t.Run("exemplars lead to traces", func(t *testing.T) {
		board := grafanaBoards(t)["traces"]
		view := board.query(t, "Trace $trace_id")
		rig.Eventually(t, rig.Slow, "Jaeger has the trace of every exemplar", func() error {
			metrics, err := fetch("http://"+c.Nodes[0].Admin()+"/metrics", "application/openmetrics-text")
			exemplars := regexp.MustCompile(`trace_id="(\w+)"`).FindAllStringSubmatch(metrics, -1)
			if err != nil || len(exemplars) == 0 {
				return fmt.Errorf("no exemplars (%v)", err)
			}
			for _, e := range exemplars {
				if _, err := j.trace(board.expand(view.Query, map[string]string{"trace_id": e[1]})); err != nil {
					return err
				}
			}
			return nil
		})
	})
}

// Every search of the traces dashboard finds a request that was provoked for it, and not an ordinary one.
func TestJaegerDashboard(t *testing.T) {
	// A busy machine does not delay an ordinary read that long, and peers suspect a node only after 750 ms.
	const slowFrom, hang = "250ms", 400 * time.Millisecond
	j := startJaeger(t)
	c := startExporting(t, j, "KAI_REQUEST_TIMEOUT=2s", "KAI_TRACE_SLOW="+slowFrom)
	c.awaitLinks()
	a, hanging, down := c.Client(0), c.Nodes[1], c.Nodes[2]
	ids := map[*rig.Node]string{}
	for _, n := range c.Nodes {
		ids[n] = c.mustOwn(n).ID
	}

	board, tested := grafanaBoards(t)["traces"], map[string]bool{}
	lists := func(title string, chosen map[string]string, ids []string) (bool, error) {
		found, err := j.search(board.searchParameters(board.query(t, title), chosen))
		return slices.ContainsFunc(found, func(tr jaegerTrace) bool { return slices.Contains(ids, tr.TraceID) }), err
	}
	// answered returns the trace of a request, whose reply must start with want.
	answered := func(want, key, value string) string {
		t.Helper()
		id, reply := inNewTrace(a, t, key, value)
		if !strings.HasPrefix(reply, want) {
			t.Fatalf("got %q, want %s", reply, want)
		}
		return id
	}
	ordinary := answered("EN", "absent", "")
	// finds waits until the search lists one of the provoked traces.
	finds := func(title string, replica *rig.Node, provoked ...string) {
		t.Helper()
		tested[title] = true
		chosen := map[string]string{"replica": ids[replica], "slow_call": slowFrom}
		rig.Eventually(t, rig.Slow, title, func() error {
			if found, err := lists(title, chosen, provoked); found || err != nil {
				return err
			}
			return fmt.Errorf("none of %d provoked traces is listed", len(provoked))
		})
		if found, err := lists(title, chosen, []string{ordinary}); err != nil || found && title != "Recent requests" {
			t.Errorf("%s lists an ordinary request (%v)", title, err)
		}
	}
	finds("Recent requests", nil, ordinary)

	down.Kill()
	c.awaitLinks()
	c.MustServe()
	finds("Failed calls to $replica", down, answered("HD", "missed", "v"))

	// With one node down, every quorum waits for the other.
	hanging.Pause()
	time.AfterFunc(hang, hanging.Resume)
	slowRead := answered("EN", "absent", "")
	finds("Slow requests", nil, slowRead)
	finds("Slow calls to $replica", hanging, slowRead)
	hanging.Pause()
	failedRead := answered("SERVER_ERROR", "absent", "")
	hanging.Resume()
	finds("Failed requests", nil, failedRead)

	// The restarted node reads what it missed. There are so many keys that hints cannot deliver them all before.
	const missed = 20_000
	c.MustServe()
	setMany(a, t, "missed-", missed)
	if err := errors.Join(down.Start(), down.AwaitReady(rig.Slow)); err != nil {
		t.Fatal(err)
	}
	back := c.Client(2)
	var stale []string
	for i := missed - 1; i >= 0; i -= missed / 80 {
		id, _ := inNewTrace(back, t, fmt.Sprint("missed-", i), "")
		stale = append(stale, id)
	}
	finds("Diverged reads", nil, stale...)
	finds("Stale answers from $replica", down, stale...)

	for _, p := range board.Panels {
		if p.Targets[0].QueryType == "search" && !tested[p.Title] {
			t.Errorf("the search %q is not tested", p.Title)
		}
	}
}

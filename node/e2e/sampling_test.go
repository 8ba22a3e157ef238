//go:build linux

package e2e

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// requests returns the spans of the client requests called name, by trace.
func (r *receiver) requests(name string) map[string]exported {
	all := map[string]exported{}
	for _, s := range r.named(name) {
		if s.text("kai.forwarded") == "" {
			all[string(s.TraceId)] = s
		}
	}
	return all
}

func numberedKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint("key-", i))
	}
	return keys
}

// always_on exports every request with the spans of its replicas, whether it is sent alone or in a batch.
func TestAlwaysOnTracesEveryRequest(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			to := receive(t)
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", to.URL)
			t.Setenv("OTEL_TRACES_SAMPLER", "always_on")
			t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
			c := start(t, nodes, "KAI_PARTITIONS=64")
			c.awaitLinks()
			a := c.Client(0)
			for _, key := range numberedKeys(300) {
				if _, ok := a.Do(rig.Command{Verb: "get", Key: key}); !ok {
					t.Fatal("get failed")
				}
			}
			if _, err := a.Values(append(numberedKeys(999), "key-998")); err != nil {
				t.Fatal(err)
			}
			rig.Eventually(t, rig.Slow, "a trace for each get", func() error {
				traces, alone, example := to.requests("get"), 0, ""
				for _, s := range traces {
					if ids, err := to.nodes(s.TraceId); err != nil || len(ids) < min(nodes, 2) {
						alone, example = alone+1, fmt.Sprintf("%x has spans of %v: %v", s.TraceId, ids, err)
					}
				}
				// The repeated key shares a read, and with it the replica's span.
				if len(traces) != 1300 || alone > 1 {
					return fmt.Errorf("%d of 1300 traces, of which %d lack a replica's span; %s",
						len(traces), alone, example)
				}
				return nil
			})
		})
	}
}

// With only an endpoint, the first requests are exported, later ones are sampled, and the example's trace continues
// into Kai. The exemplars and the console's list name those traces.
func TestDefaultTracing(t *testing.T) {
	to := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", strings.Replace(to.URL, "://", "://user:secret@", 1))
	c := start(t, 3, "KAI_PARTITIONS=64", "OTEL_TRACES_SAMPLER=sometimes")
	c.awaitLinks()
	a, began := c.Client(0), time.Now()
	must(t, a, "STORED", rig.Command{Verb: "set", Key: "first", Value: "v"})
	if _, err := a.Values(numberedKeys(1000)); err != nil {
		t.Fatal(err)
	}
	allowed := 10 + int(2*time.Since(began).Seconds())

	var traces [][]byte
	for _, n := range c.Nodes { // two of them forward the write
		out, err := exec.CommandContext(t.Context(), "go", "run", "kai/telemetry/example", n.Client()).CombinedOutput()
		id, _ := hex.DecodeString(strings.TrimSpace(string(out)))
		if err != nil || len(id) != 16 {
			t.Fatalf("the example: %v\n%s", err, out)
		}
		traces = append(traces, id)
	}
	rig.Eventually(t, rig.Slow, "the example's traces", func() error {
		for _, id := range traces {
			// Kai's spans are connected to the application's, which has no instance ID.
			if ids, err := to.nodes(id); err != nil || len(ids) < 3 || !ids[""] {
				return fmt.Errorf("trace %x has spans of %v: %v", id, ids, err)
			}
			for _, name := range []string{"set", "get"} {
				if !slices.ContainsFunc(to.named(name), func(s exported) bool {
					return bytes.Equal(s.TraceId, id) && len(s.ParentSpanId) > 0 && s.text("network.peer.address") != ""
				}) {
					return fmt.Errorf("trace %x lacks Kai's %s", id, name)
				}
			}
		}
		return nil
	})
	sampled := func(name string) (n int) {
		for _, s := range to.named(name) {
			if len(s.ParentSpanId) == 0 && strings.Contains(s.list("kai.kept_for"), "sampled") {
				n++
			}
		}
		return n
	}
	if sets, gets := sampled("set"), sampled("get"); sets != 1 || gets < 10 || gets > allowed {
		t.Errorf("%d sets and %d gets were sampled, want 1 and 10 to %d", sets, gets, allowed)
	}

	rig.Eventually(t, rig.Slow, "exemplars", func() error {
		body, err := fetch("http://"+c.Nodes[0].Admin()+"/metrics", "application/openmetrics-text; version=1.0.0")
		named := regexp.MustCompile(`trace_id="(\w+)"`).FindAllStringSubmatch(body, -1)
		for _, match := range named {
			id, _ := hex.DecodeString(match[1])
			if ids, _ := to.nodes(id); len(ids) == 0 {
				t.Fatalf("the collector lacks the exemplar's trace %s", match[1])
			}
		}
		if len(named) == 0 {
			return fmt.Errorf("none yet; %v", err)
		}
		return nil
	})

	var all console.ClusterRequests
	body, err := fetch("http://"+c.Nodes[1].Admin()+"/api/requests/cluster?class=sampled", "application/json")
	if err := errors.Join(err, json.Unmarshal([]byte(body), &all)); err != nil || all.Answered != 3 {
		t.Fatalf("%v: %s", err, body)
	}
	nodes, remotes := map[string]bool{}, 0
	for _, b := range all.Batches {
		if nodes[b.Node] = true; b.Requests[0].Steps[0].Remote != nil {
			remotes++
		}
	}
	// The first set, the long get, and two commands of each example.
	if len(nodes) != 3 || remotes < 2 || len(all.Batches) > 8 {
		t.Errorf("%d batches of %d nodes, %d forwarded: %s", len(all.Batches), len(nodes), remotes, body)
	}

	n := c.Nodes[0]
	if line := linesWith(n, t, `"traced"`); !strings.Contains(line, to.URL) || linesWith(n, t, "secret@") != "" {
		t.Errorf("the start-up line is %q", line)
	}
	if !strings.Contains(linesWith(n, t, "OTEL_TRACES_SAMPLER"), "is ignored") {
		t.Error("the unknown sampler caused no warning")
	}
}

// A stopping node exports the requests that it has recorded, unless the settings turn that off.
func TestSamplerSettings(t *testing.T) {
	for settings, want := range map[string]int{
		"OTEL_TRACES_SAMPLER=ALWAYS_ON":                                   301,
		"OTEL_TRACES_SAMPLER=parentbased_always_off KAI_TRACE_SLOW=100us": 1,
		"OTEL_TRACES_SAMPLER=always_off KAI_TRACE_RATIO=1":                0,
		"OTEL_TRACES_SAMPLER=always_on KAI_TRACE_RATIO=0":                 0,
		"OTEL_TRACES_SAMPLER=always_on KAI_TRACE_SLOW=0":                  0,
		"KAI_TRACE_RATIO=0": 0,
	} {
		t.Run(settings, func(t *testing.T) {
			to := receive(t)
			env := []string{"KAI_PARTITIONS=64", "KAI_TRACE_SLOW=1m", "OTEL_EXPORTER_OTLP_ENDPOINT=" + to.URL}
			c := start(t, 1, append(env, strings.Fields(settings)...)...)
			a := c.Client(0)
			if _, err := a.Values(numberedKeys(300)); err != nil {
				t.Fatal(err)
			}
			fmt.Fprint(a.Conn, "mg k P00-0123456789abcdef0123456789abcdef-0123456789abcdef-01\r\n")
			if reply, err := a.Line(); reply != "EN" {
				t.Fatalf("%q, %v", reply, err)
			}
			if err := c.Nodes[0].Stop(); err != nil {
				t.Fatal(err)
			}
			if got := len(to.named("get")); got != want {
				t.Errorf("%d gets were exported, want %d", got, want)
			}
		})
	}
}

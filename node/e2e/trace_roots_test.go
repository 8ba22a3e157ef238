//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// census counts exported traces.
type census struct {
	traces   int
	rootless int
	joined   int // an unsampled forwarded request is below its origin's span
	partial  int // the only root is a forwarded request
}

func (r *receiver) census() (c census) {
	r.mu.Lock()
	defer r.mu.Unlock()
	traces := map[string][]exported{}
	for _, s := range r.spans {
		traces[string(s.TraceId)] = append(traces[string(s.TraceId)], s)
	}
	for _, spans := range traces {
		c.traces++
		forwarded := func(s exported) bool { return s.text("kai.forwarded") != "" }
		switch {
		case !slices.ContainsFunc(spans, func(s exported) bool { return len(s.ParentSpanId) == 0 }):
			c.rootless++
		case !slices.ContainsFunc(spans, func(s exported) bool { return len(s.ParentSpanId) == 0 && !forwarded(s) }):
			c.partial++
		case slices.ContainsFunc(spans, func(s exported) bool {
			return forwarded(s) && len(s.ParentSpanId) > 0 && s.list("kai.kept_for") == " slow"
		}):
			c.joined++
		}
	}
	return c
}

// pipelines sends sets and gets to each of the nodes for that long.
func (c *cluster) pipelines(long time.Duration, nodes ...int) {
	var clients sync.WaitGroup
	end := time.Now().Add(long)
	for _, node := range nodes {
		client := c.Client(node)
		clients.Go(func() {
			for round := 0; time.Now().Before(end); round++ {
				var commands []rig.Command
				for i := range 16 {
					key := fmt.Sprint(node, "-", round%64, "-", i)
					commands = append(commands, rig.Command{Verb: "set", Key: key, Value: "v"},
						rig.Command{Verb: "get", Key: key + "-absent"})
				}
				client.Pipeline(commands) // its sets are one ordered batch, which is not forwarded
				for pair := range slices.Chunk(commands, 2) {
					client.Pipeline(pair)
				}
			}
		})
	}
	clients.Wait()
}

// stopExporters stops the running nodes, which export what they have recorded.
func (c *cluster) stopExporters() {
	var stopping sync.WaitGroup
	for _, n := range c.Live() {
		stopping.Go(func() {
			if err := n.Stop(); err != nil {
				c.T.Error(err)
			}
		})
	}
	stopping.Wait()
}

// exportingTo returns settings under which most requests are slow, so that every rate limit applies.
func exportingTo(to *receiver) []string {
	return []string{"KAI_PARTITIONS=64", "KAI_TRACE_SLOW=100us", "OTEL_BSP_SCHEDULE_DELAY=100",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=" + to.URL + "/v1/traces"}
}

func (r *receiver) awaitJoined(t *testing.T) {
	t.Helper()
	rig.Eventually(t, rig.Slow, "a slow forwarded set has both its parts", func() error {
		if c := r.census(); c.joined == 0 {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
}

// Under load, first with all nodes and then with one stopped, fewer than 1% of the traces lack their root.
func TestTracesHaveRootsUnderLoad(t *testing.T) {
	to := receive(t)
	c := start(t, 3, exportingTo(to)...)
	c.awaitLinks()
	c.pipelines(3*time.Second, 0, 1, 2)
	to.awaitJoined(t)
	if err := c.Nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	c.pipelines(3*time.Second, 0, 1)
	c.stopExporters()
	got := to.census()
	t.Logf("%+v", got)
	if got.traces < 100 || 100*got.rootless >= got.traces {
		t.Errorf("%d of %d traces lack their root", got.rootless, got.traces)
	}
}

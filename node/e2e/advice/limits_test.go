//go:build linux && (amd64 || arm64)

package advice

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"kai/node/internal/test/cgroup"
	"kai/node/internal/test/rig"
)

// connect opens connections that the node serves.
func (c *cluster) connect(count int) (closeAll func()) {
	c.T.Helper()
	var all []*rig.Client
	for range count {
		cl := c.Client(0)
		if r, _ := cl.Do(rig.Command{Verb: "get", Key: "key-1"}); r.Word != "VALUE" {
			c.T.Fatal(r)
		}
		all = append(all, cl)
	}
	return func() {
		for _, cl := range all {
			cl.Close()
		}
	}
}

// limitFiles changes the limit of a running node, and returns the previous one.
func (c *cluster) limitFiles(n *rig.Node, files uint64) uint64 {
	c.T.Helper()
	var limit unix.Rlimit
	c.Check(unix.Prlimit(c.pid(n), unix.RLIMIT_NOFILE, nil, &limit))
	c.Check(unix.Prlimit(c.pid(n), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: files, Max: limit.Max}, nil))
	return limit.Cur
}

func TestFindingFileLimit(t *testing.T) {
	c := prepare(t, 1)
	c.asked.Wrap = []string{"prlimit", "--nofile=1000"}
	c.bootstrap()
	c.expect(advice{"open_files", "or lower KAI_MAX_CONNECTIONS"})
	c.restart(c.Nodes, "KAI_MAX_CONNECTIONS=400")
	c.resolved()

	c.connect(200)
	before := c.limitFiles(c.asked, 290)
	c.expect(advice{"files_low", "use fewer client connections"})
	c.limitFiles(c.asked, before)
	c.resolved()
}

// Only a peer can ask such a node, over a link that it has already.
func TestFindingFilesExhausted(t *testing.T) {
	c := start(t, 3)
	before := c.limitFiles(c.last(), 8)
	c.write("later", 5, 20)
	c.expect(advice{"files_exhausted", "use fewer client connections"})
	c.limitFiles(c.last(), before)
	c.resolved()
}

func TestFindingConnections(t *testing.T) {
	c := start(t, 1, "KAI_MAX_CONNECTIONS=40")
	c.connect(37)
	c.expect(advice{"connections", "Raise KAI_MAX_CONNECTIONS, or use smaller connection pools."})
	for range 4 {
		_, _ = c.Client(0).Do(rig.Command{Verb: "get", Key: "key-1"}) // the last one is refused
	}
	c.expect(advice{"refusals", "Raise KAI_MAX_CONNECTIONS, or use smaller connection pools."})
	c.restart(c.Nodes, "KAI_MAX_CONNECTIONS=100")
	c.connect(41)
	c.resolved()
}

func TestFindingMemory(t *testing.T) {
	c := start(t, 1, "KAI_MEMORY_LIMIT=128MiB", "KAI_CACHE_BYTES=1GiB")
	cl, value := c.Client(0), strings.Repeat("v", 3000)
	for batch := range 45 {
		commands := make([]rig.Command, 1000)
		for i := range commands {
			commands[i] = rig.Command{Verb: "set", Key: fmt.Sprint("cached-", batch, "-", i), Value: value}
		}
		cl.Pipeline(commands)
	}
	c.expect(advice{"memory", "Raise KAI_MEMORY_LIMIT, and unset"},
		advice{"memory_too_small", "Raise the cgroup's limit or KAI_MEMORY_LIMIT"})
	c.restart(c.Nodes, "KAI_MEMORY_LIMIT=256MiB", "KAI_CACHE_BYTES=")
	c.resolved()
}

func TestFindingRequestsFail(t *testing.T) {
	c := start(t, 3)
	missing := c.id(c.last())
	c.Nodes[1].Pause()
	c.Nodes[2].Pause()
	stop := c.repeat(100*time.Millisecond, func() { _, _ = c.asked.ReadBack([]string{"key-1"}) })
	c.expect(advice{"requests_failing", "to see which replicas did not answer"})
	c.mustContain(c.kai(c.printed("kai trace failed")+" -o json"), missing)
	c.Check(c.Revive())
	stop()
	c.expect(advice{"requests_failed", "to see which replicas did not answer"})
	c.patience += forgetting
	c.resolved()
}

// getImpatiently sends a get on a new connection, and soon gives up.
func getImpatiently(n *rig.Node) {
	const patience = 200 * time.Millisecond
	nc, err := net.DialTimeout("tcp", n.Client(), patience)
	if err != nil {
		return
	}
	// Failures are the purpose.
	_ = nc.SetDeadline(time.Now().Add(patience))
	_, _ = io.WriteString(nc, "get key-1\r\n")
	_, _ = nc.Read(make([]byte, 4096))
	_ = nc.Close()
}

func TestFindingOverloaded(t *testing.T) {
	rig.NeedsRoot(t, "make a cgroup")
	c := start(t, 1)
	group, err := cgroup.LimitCPU(fmt.Sprint("kai-e2e-", c.pid(c.asked)), 1)
	if err != nil {
		t.Skipf("SKIPPED: this machine cannot limit processor time with a cgroup: %v", err)
	}
	t.Cleanup(func() { _ = group.Remove() }) // in case the test ends early
	c.Check(group.Add(c.pid(c.asked)))
	var stops []func()
	for range 300 {
		stops = append(stops, c.repeat(200*time.Millisecond, func() { getImpatiently(c.asked) }))
	}
	c.await("the node sheds load", func() error {
		if !strings.Contains(c.asked.Logged(), "overloaded") {
			return io.EOF
		}
		return nil
	})
	time.Sleep(5 * time.Second) // the length of the overload
	c.Check(group.Remove())     // a starved node may not answer doctor, which remembers the last minutes
	for _, stop := range stops {
		stop()
	}
	c.expect(advice{"overloaded", "Give the nodes more CPU"}, advice{"overloaded", "Shedding ends by itself"})
	c.patience += forgetting
	c.resolved()
}

// collector accepts traces, unless it is held. It counts the requests that it has accepted.
func (c *cluster) collector(held *atomic.Bool) (url string, accepted *atomic.Int64) {
	accepted = new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		for held.Load() && r.Context().Err() == nil && c.T.Context().Err() == nil {
			time.Sleep(50 * time.Millisecond)
		}
		accepted.Add(1)
	}))
	c.T.Cleanup(server.Close)
	return server.URL, accepted
}

func (c *cluster) awaitExport(accepted *atomic.Int64) {
	c.T.Helper()
	before := accepted.Load()
	c.await("the collector receives spans", func() error {
		if c.intact(); accepted.Load() == before {
			return io.EOF
		}
		return nil
	})
}

func TestFindingSpansFail(t *testing.T) {
	c := prepare(t, 1, "KAI_TRACE_RATIO=1")
	closed := "http://" + net.JoinHostPort(c.asked.IP, "4318")
	set(c.Nodes, "OTEL_EXPORTER_OTLP_ENDPOINT="+closed)
	c.bootstrap()
	c.expect(advice{"spans_dropped", "and the OTEL_EXPORTER_OTLP_ settings"})
	c.mustContain(c.asked.Logged(), "connection refused")
	url, accepted := c.collector(new(atomic.Bool))
	c.restart(c.Nodes, "OTEL_EXPORTER_OTLP_ENDPOINT="+url)
	c.awaitExport(accepted)
	c.resolved()
}

// The collector is as slow afterwards, and the load the same.
func TestFindingSpansAreDropped(t *testing.T) {
	// Unlike KAI_TRACE_RATIO, this sampler has no rate limit, so the queue fills within seconds.
	c := prepare(t, 1, "OTEL_TRACES_SAMPLER=always_on", "KAI_TRACE_SLOW=1m",
		"OTEL_EXPORTER_OTLP_TIMEOUT=600000", "OTEL_BSP_EXPORT_TIMEOUT=600000")
	held := new(atomic.Bool)
	url, _ := c.collector(held)
	set(c.Nodes, "OTEL_EXPORTER_OTLP_ENDPOINT="+url)
	c.bootstrap()
	held.Store(true)
	began := time.Now()
	c.repeat(time.Millisecond, func() { _ = try(c.asked, rig.Command{Verb: "get", Key: "key-1"}, "VALUE") })
	c.expect(advice{"spans_dropped", "collector is reachable and keeps up"})
	filled := time.Since(began)
	held.Store(false)
	c.restart(c.Nodes, regexp.MustCompile(`[A-Z_]+=[\w.]+`).FindString(c.advised))
	held.Store(true)
	time.Sleep(filled) // the collector stalls for as long as before
	held.Store(false)
	c.resolved()
}

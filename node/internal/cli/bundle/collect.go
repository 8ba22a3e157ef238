package bundle

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"kai/node/console"
	"kai/node/internal/cluster/membership"
)

const (
	// nodesAtOnce files of maxFile bytes bound the memory.
	nodesAtOnce, maxFile = 16, 16 << 20
	// cpuSeconds is the length of a CPU profile. Requests get that much longer than Options.Timeout.
	cpuSeconds = 3
)

// route is a file's name and its source on the admin port.
type route struct{ file, path string }

var (
	clusterRoutes = []route{
		{"nodes.json", "/api/nodes"}, {"ring.json", "/api/ring"}, {"history.json", "/api/history"},
		{"recover.json", "/api/recover"}, {"backups.json", "/api/backups"},
	}
	nodeRoutes = []route{
		{"settings.json", "/api/config"}, {"metrics.txt", "/metrics"}, {"health.json", "/api/health"},
		{"events.json", fmt.Sprint("/api/events?limit=", console.MaxEvents)},
		{"profiles/goroutine.pprof", "/debug/pprof/goroutine"}, {"profiles/heap.pprof", "/debug/pprof/heap"},
		{"profiles/cpu.pprof", fmt.Sprint("/debug/pprof/profile?seconds=", cpuSeconds)},
	}
)

var (
	errNoAnswer = errors.New("the node does not answer")
	errDenied   = errors.New("access denied; profiles need KAI_ADMIN_TOKEN")
)

// collector sends files to one writer.
type collector struct {
	Options
	files chan<- file
}

// collect asks all nodes in status, and closes c.files.
func (c collector) collect(ctx context.Context, status console.Status) {
	defer close(c.files)
	var tasks errgroup.Group
	tasks.SetLimit(nodesAtOnce)
	tasks.Go(func() error {
		c.copyRoutes(ctx, c.Client, "cluster/", clusterRoutes)
		return nil
	})
	for _, n := range status.Nodes {
		tasks.Go(func() error {
			dir := "nodes/" + membership.CleanName(n.ID)
			if n.Name != "" {
				dir += "-" + membership.CleanName(n.Name)
			}
			dir = strings.ReplaceAll(dir, "..", "__") + "/"
			if err := c.collectNode(ctx, dir, n, n.ID == status.NodeID); err != nil {
				c.files <- file{path: dir, err: err}
			}
			return nil
		})
	}
	_ = tasks.Wait() // failures are files
}

func (c collector) collectNode(ctx context.Context, dir string, n console.Node, asked bool) error {
	client := c.Client
	switch {
	case asked:
	case !n.Alive: // its address may belong to another machine by now, which must not get the token
		return errors.New("the node is down")
	case isLoopback(n.AdminAddr) && !isLoopback(n.GossipAddr):
		return errors.New("its admin port listens on loopback; run kai doctor --bundle on its machine too")
	default:
		client.Addr = n.AdminAddr
	}
	data, err := c.get(ctx, client, "/api/status")
	if err != nil {
		return err
	}
	var status console.Status
	if json.Unmarshal(data, &status) != nil || status.NodeID != n.ID {
		return fmt.Errorf("something else answers at %s; run kai doctor --bundle on its machine too", client.Addr)
	}
	c.files <- file{path: dir + "status.json", data: data, first: true}
	c.copyRoutes(ctx, client, dir, nodeRoutes)
	return nil
}

func isLoopback(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	return err == nil && parsed.Addr().IsLoopback()
}

// copyRoutes stops at a denial, which the remaining profiles would get too, and after two requests without an answer.
func (c collector) copyRoutes(ctx context.Context, client console.Client, dir string, routes []route) {
	unanswered := 0
	for i, r := range routes {
		data, err := c.get(ctx, client, r.path)
		if errors.Is(err, errNoAnswer) {
			unanswered++
		}
		if (unanswered == 2 || errors.Is(err, errDenied)) && i+1 < len(routes) {
			c.files <- file{path: dir + r.file, err: fmt.Errorf("%w (later files were skipped too)", err)}
			return
		}
		c.files <- file{path: dir + r.file, data: data, err: err}
	}
}

func (c collector) get(ctx context.Context, client console.Client, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout+cpuSeconds*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, client.URL()+path, nil)
	if err != nil {
		return nil, err
	}
	res, err := cmp.Or(client.HTTP, http.DefaultClient).Do(req)
	if err != nil {
		return nil, fmt.Errorf("%w at %s: %w", errNoAnswer, client.URL(), errors.Unwrap(err))
	}
	defer func() { _ = res.Body.Close() }()
	switch res.StatusCode {
	case http.StatusOK:
	case http.StatusUnauthorized:
		return nil, errors.New("the node does not accept the token")
	case http.StatusForbidden:
		return nil, errDenied
	case http.StatusNotFound:
		return nil, errors.New("the node's release does not provide it")
	default:
		return nil, fmt.Errorf("the node returned %s", res.Status)
	}
	data, err := io.ReadAll(io.LimitReader(res.Body, maxFile+1))
	if len(data) > maxFile {
		return nil, fmt.Errorf("it is larger than %d MiB", maxFile>>20)
	}
	return data, err
}

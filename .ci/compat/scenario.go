package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// routes lists every route of the release but /settledz. Requests that would change the cluster are refused or have no
// effect.
var routes = []string{
	"GET /", "GET /livez", "GET /readyz", "GET /metrics", "GET /api/status", "GET /api/config", "GET /api/ring",
	"GET /api/plan?with=1", "GET /api/plan?with=x", "GET /api/plan?without=nobody", "GET /api/plan?with=1&weight=x",
	"GET /api/drain", "GET /api/recover", "GET /api/requests?class=sampled", "GET /api/requests?class=slow&limit=0",
	"POST /api/drain?undo=true", "POST /api/drain?node=other", "POST /api/recover?confirm=other",
	"POST /api/seal?cluster=other", "POST /api/settle?cluster=other", "POST /api/restore",
	"GET /api/session", "GET /api/health", "GET /api/nodes", "GET /api/history", "GET /api/events",
	"GET /api/events?limit=0", "GET /api/ring/ownership", "GET /api/requests/cluster", "GET /api/keys/inspect?key=key0",
	"GET /api/keys/inspect", "GET /api/keys/top", "GET /api/backups", "POST /api/nodes/drain?node=other&confirm=other",
	"POST /api/backups/snapshot?confirm=other", "POST /api/restore/missing", "POST /api/restore/dry-run?mode=merge",
	"POST /api/backups/register?confirm=other",
	"GET /debug/pprof/", "GET /debug/pprof/cmdline", "GET /debug/pprof/symbol", "GET /debug/pprof/heap",
	"GET /debug/pprof/profile?seconds=1", "GET /debug/pprof/trace?seconds=0.01",
}

// commandLines lists every command of the release that prints JSON (but seal, which runs last), then failures.
var commandLines = []string{
	"config -o json", "status -o json", "ring -o json", "ring --json", "ring plan --with 1 -o json", "recover -o json",
	"trace sampled -o json", "backup create --name one -o json", "backup list -o json", "backup show one -o json",
	"backup verify one --read-data -o json", "backup restore one --older -o json", "backup drill one -o json",
	"backup prune --dry-run -o json", "backup keys -o json", "doctor -o json", "key inspect key0 -o json",
	"key top -o json", "backup acknowledge -o json", "backup salvage one -o json", "backup show latest --json",
	"status --json", "usage -o json", "usage --prefix key --separator 1 --top 2 --json", "import -o json /dev/null",
	"set cli value", "get cli", "keys", "delete cli", "get cli", "export", "import /dev/null", "keygen",
	"delete --prefix key1 --dry-run", "delete --prefix key63 --yes", "doctor --bundle -", "delete --prefix key",
	"backup salvage one --confirm other", "scale-in", "demo extra",
	"usage", "passwd shop", "passwd", "rollout kai 1s --version", "rollout kai never", "backup seal --lagging-copy",
	"backup register", "backup register --confirm other", "backup register --confirm kai -o json", "compare",
	"settled --wait 1m", "move status", "move plan", "move check", "move switch", "move back", "move finish",
	"version", "healthcheck", "drain --undo", "backup show absent", "backup seal", "status --unknown", "unknown",
}

var memcacheCommands = []string{
	"set k 5 0 1\r\n1", "add k 0 0 1\r\n2", "replace k 7 0 1\r\n3", "append k 0 0 1\r\n4", "prepend k 0 0 1\r\n5",
	"incr k 2", "decr k 1", "get k absent", "touch k 0", "gat 0 k", "cas k 0 0 1 1\r\nx", "cas absent 0 0 1 1\r\nx",
	"delete k", "delete absent", "incr key0 1", "set k 0 60 1\r\nx", "flush_all", "verbosity 1", "unknown",
	"ms m 1 F3\r\n1", "mg m v f s k", "ma m v", "md m", "mg m v", "mn", "config get unknown",
	"set q 0 0 1 noreply\r\n1\r\nincr q 1 noreply\r\nappend q 0 0 1 noreply\r\n3\r\nget q",
	"kai_audit unknown",
}

// exercise runs a cluster of the build and records its answers.
func (b *build) exercise(ctx context.Context, optional map[string]bool) error {
	b.routes, b.output, b.metrics, b.stats, b.replies = facts{}, facts{}, facts{}, facts{}, facts{}
	subnet, claim, err := claimSubnet()
	if err != nil {
		return err
	}
	defer claim.Close()
	dir, err := os.MkdirTemp("", "kai-compat-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := os.Mkdir(filepath.Join(dir, "bucket"), 0o700); err != nil {
		return err
	}
	c := &cluster{build: b, dir: dir, subnet: subnet}
	for i := range c.nodes {
		defer c.kill(i)
	}
	if err := c.scenario(ctx, optional); err != nil {
		log, _ := os.ReadFile(filepath.Join(dir, "log"))
		return fmt.Errorf("%s: %w\nend of the nodes' log:\n%s", b.binary, err, log[max(0, len(log)-3000):])
	}
	return nil
}

func (c *cluster) scenario(ctx context.Context, optional map[string]bool) error {
	b := c.build
	if err := c.start(ctx); err != nil {
		return err
	}
	for _, command := range memcacheCommands {
		reply, err := c.memcache(command + "\r\n")
		if err != nil {
			return err
		}
		b.replies.addReply(command, reply)
	}
	if err := c.addSettled(ctx, b.routes, optional); err != nil {
		return err
	}
	for _, route := range routes {
		if err := b.routes.addRoute(ctx, c.addr(0, 11214), route, optional); err != nil {
			return err
		}
	}
	for _, line := range commandLines {
		if err := c.runCommand(ctx, line, optional); err != nil {
			return err
		}
	}

	// Some metrics exist only once the node has seen a snapshot or a drill, or while a peer is missing writes.
	c.kill(2)
	err := await(ctx, "/metrics shows hints, the snapshot and the drill", func() bool {
		_, _ = c.memcache(sets()) // writes may fail until the node is known to be down
		_, body, _ := request(ctx, c.addr(0, 11214), "GET /metrics", "")
		b.metrics.addMetrics(string(body))
		return b.metrics["kai_peer_hints"] != "" && b.metrics["kai_backup_age_seconds"] != "" &&
			b.metrics["kai_backup_drill_success"] != ""
	})
	if err != nil {
		return err
	}
	for _, command := range []string{"stats", "stats settings", "stats slabs", "stats sizes"} {
		reply, err := c.memcache(command + "\r\n")
		if err != nil {
			return err
		}
		b.stats.addStats(command, reply)
	}

	if err := c.start(ctx); err != nil {
		return err
	}
	var sealErr error
	err = await(ctx, "the cluster is sealed", func() bool { // refused until gossip reports the restart
		sealErr = c.runCommand(ctx, "backup seal --confirm kai -o json", optional)
		return sealErr == nil
	})
	if err != nil {
		return sealErr
	}
	c.kill(0)
	return c.runCommand(ctx, "healthcheck --wait 0s", optional)
}

// runCommand records a command's exit code and JSON fields. A command that is asked for JSON must print it.
func (c *cluster) runCommand(ctx context.Context, line string, optional map[string]bool) error {
	var stderr strings.Builder
	cmd := c.build.command(ctx, c.env(0), strings.Fields(line)...)
	cmd.Stderr = &stderr
	if strings.HasPrefix(line, "passwd") {
		cmd.Stdin = strings.NewReader("the password of a test\n")
	}
	out, err := cmd.Output()
	if cmd.ProcessState == nil {
		return err
	}
	c.build.output["kai "+line] = cmd.ProcessState.String()
	if strings.HasSuffix(line, "json") {
		var document any
		if err := json.Unmarshal(out, &document); err != nil {
			return fmt.Errorf("kai %s did not print JSON: %w\n%s%s", line, err, out, &stderr)
		}
		c.build.output.addDocument("kai "+line+" ", document, optional)
	}
	return nil
}

// addRoute records a route's status code, media type and JSON fields.
func (f facts) addRoute(ctx context.Context, addr, route string, optional map[string]bool) error {
	res, body, err := request(ctx, addr, route, "application/json")
	if err != nil {
		return err
	}
	mediaType, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
	f[route] = fmt.Sprint(res.StatusCode, " ", mediaType)
	var document any
	if json.Unmarshal(body, &document) == nil {
		f.addDocument(route+" ", document, optional)
	}
	return nil
}

// addReply records a memcache reply. Only the prefix of an error is kept, because its text may be reworded.
func (f facts) addReply(command, reply string) {
	if prefix, _, _ := strings.Cut(reply, " "); strings.HasSuffix(prefix, "_ERROR") {
		reply = prefix
	}
	line, _, _ := strings.Cut(command, "\r")
	f[line] = reply
}

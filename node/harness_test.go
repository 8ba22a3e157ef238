package node

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"strings"
	"sync"
	"testing"

	"kai/node/internal/cluster/membership"
	"kai/node/internal/host/config"
	"kai/node/internal/test/testwait"
)

// bound maps an address from bindAddrs to its *membership.Sockets, until a node takes them.
var bound sync.Map

// bindAddrs binds n loopback ports and keeps them for runNode, so that no other process can take them. Each can be
// used for one start of a node.
func bindAddrs(t testing.TB, n int) (addrs []string) {
	t.Helper()
	for range n {
		s, err := membership.Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addr := s.Addr()
		bound.Store(addr, s)
		t.Cleanup(func() {
			bound.CompareAndDelete(addr, s)
			s.Close()
		})
		addrs = append(addrs, addr)
	}
	return addrs
}

// takeListeners returns those of cfg's sockets that bindAddrs has bound.
func takeListeners(cfg Config) (l Listeners) {
	for addr, to := range map[config.ListenAddr]*net.Listener{
		cfg.Listen: &l.Clients, cfg.PeerListen: &l.Peers, cfg.AdminListen: &l.Admin,
	} {
		if s, ok := bound.LoadAndDelete(addr.String()); ok {
			*to = s.(*membership.Sockets).TCP
		}
	}
	if s, ok := bound.LoadAndDelete(cfg.GossipListen.String()); ok {
		l.Gossip = s.(*membership.Sockets)
	}
	return l
}

// runNodes runs a cluster in this process until the test ends, and returns when every node stores keys. Node i has
// its client, gossip, peer and admin addresses at addrs[4*i:]. settings, if not nil, adds to its environment.
func runNodes(t testing.TB, nodes int, settings func(i int) map[string]string) ([]string, []context.CancelFunc) {
	t.Helper()
	addrs := bindAddrs(t, 4*nodes)
	var seeds []string
	for i := range nodes {
		seeds = append(seeds, addrs[4*i+1])
	}
	var all sync.WaitGroup
	var stops []context.CancelFunc
	t.TempDir() // registered first, so removed after the nodes have stopped
	t.Cleanup(all.Wait)
	for i := range nodes {
		env := map[string]string{"KAI_BOOTSTRAP_EXPECT": fmt.Sprint(nodes)}
		if settings != nil {
			maps.Copy(env, settings(i))
		}
		env["KAI_DISCOVERY"] += " static:" + strings.Join(seeds, ",")
		stops = append(stops, runNode(t, &all, addrs[4*i:], env))
	}
	for i := range nodes {
		testwait.Until(t, "the cluster stores keys", func() bool { return stores(addrs[4*i]) })
	}
	return addrs, stops
}

// runNode runs a node in the wait group all, until the test ends or stop is called.
func runNode(t testing.TB, all *sync.WaitGroup, addrs []string, settings map[string]string) (stop context.CancelFunc) {
	t.Helper()
	env := map[string]string{
		"KAI_DATA_DIR": t.TempDir(), "KAI_ADVERTISE": "127.0.0.1", "KAI_PARTITIONS": "64",
		"KAI_LISTEN": addrs[0], "KAI_GOSSIP_LISTEN": addrs[1], "KAI_PEER_LISTEN": addrs[2], "KAI_ADMIN_LISTEN": addrs[3],
	}
	maps.Copy(env, settings)
	cfg, err := Load(env)
	if err != nil {
		t.Fatal(err)
	}
	opts := Options{
		Logger: slog.New(slog.DiscardHandler), Listeners: takeListeners(cfg),
		Spans: func() (ended, exported, failed uint64) { return 0, 0, 0 },
	}
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	context.AfterFunc(t.Context(), cancel) // all nodes stop together
	t.Cleanup(func() { cancel(); <-stopped })
	all.Go(func() {
		defer close(stopped)
		if err := Run(ctx, cfg, opts); err != nil {
			t.Error(err)
		}
	})
	return cancel
}

// stores reports whether the node at addr stores keys of most partitions.
func stores(addr string) bool {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		return false
	}
	defer nc.Close()
	r := bufio.NewReader(nc)
	for i := range 100 {
		if set(nc, r, fmt.Sprint(i)) != "STORED" {
			return false
		}
	}
	return true
}

func set(nc net.Conn, r *bufio.Reader, key string) string {
	_, _ = fmt.Fprintf(nc, "set %s 0 0 1\r\n1\r\n", key)
	said, err := r.ReadString('\n')
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(said)
}

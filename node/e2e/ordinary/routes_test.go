//go:build linux

package ordinary

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"sync"

	"kai/node/internal/test/rig"
)

// route is a client's path to the servers. HAProxy balances over all nodes, and the others lead to the first.
type route string

const (
	direct  route = "direct"
	haproxy route = "haproxy"
	relay   route = "relay"
	// twemproxy sends the commands of all its clients on one connection.
	twemproxy route = "twemproxy"
)

var (
	usualRoutes = []route{direct, haproxy, relay}
	textRoutes  = []route{direct, haproxy, twemproxy}
	routes      = []route{direct, haproxy, relay, twemproxy}
)

func (r route) String() string { return string(r) }

func (s *site) address(r route, noreply bool) string {
	switch {
	case r == direct:
		return s.Nodes[0].Client()
	case r == relay:
		return s.proxyIP + ":11411"
	case r == twemproxy:
		return s.proxyIP + ":11511"
	case noreply:
		return s.proxyIP + ":11311"
	}
	return s.proxyIP + ":11211"
}

// startHAProxy runs the manual's configuration, with health checks that are frequent enough for a short round.
func (s *site) startHAProxy() {
	config := rig.Printed(s.T, "load-balancers.md", "haproxy")
	replace := func(pattern, with string) {
		re := regexp.MustCompile(pattern)
		if !re.MatchString(config) {
			s.T.Fatalf("the manual's haproxy.cfg no longer matches %q; adapt startHAProxy", pattern)
		}
		config = re.ReplaceAllString(config, with)
	}
	var servers strings.Builder
	for _, n := range s.Nodes {
		fmt.Fprintf(&servers, "  server %s %s\n", n.Name, n.Client())
	}
	replace(`(  server .*\n)+`, servers.String())
	replace(`bind :`, "bind "+s.proxyIP+":")
	replace(`inter \w+`, "inter "+checkInterval.String())
	if s.isMemcached() {
		replace(`option httpchk.*| port 11214`, "")
	}
	rig.StartServer(s.T, s.address(haproxy, false), "haproxy", "-db", "-n", "500", "-f", rig.SavedRecipe(s.T, config))
}

// startTwemproxy runs the manual's configuration in front of the first node.
func (s *site) startTwemproxy() {
	addr := s.address(twemproxy, false)
	hosts := strings.NewReplacer("127.0.0.1:11211", addr, "kai:11211", s.address(direct, false))
	config := rig.SavedRecipe(s.T, hosts.Replace(rig.Printed(s.T, "load-balancers.md", "yaml")))
	rig.StartServer(s.T, addr, "nutcracker", "-c", config, "-a", s.proxyIP)
}

// startRelay forwards connections as Docker's port proxy does: io.Copy uses splice, and a half-close is passed on.
func (s *site) startRelay() {
	listener, err := net.Listen("tcp", s.address(relay, false))
	s.Check(err)
	s.T.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go forward(client, s.address(direct, false))
		}
	}()
}

// forward reports no errors, because the client notices them as the end of its connection.
func forward(client net.Conn, addr string) {
	defer func() { _ = client.Close() }()
	server, err := net.DialTimeout("tcp", addr, requestLimit)
	if err != nil {
		return
	}
	defer func() { _ = server.Close() }()
	var directions sync.WaitGroup
	for from, to := range map[net.Conn]net.Conn{client: server, server: client} {
		directions.Go(func() {
			_, _ = io.Copy(to, from)
			_ = to.(*net.TCPConn).CloseWrite()
		})
	}
	directions.Wait()
}

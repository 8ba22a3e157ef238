//go:build linux

package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// TestClientsShareAProxy runs each proxy of docs/load-balancers.md in front of Kai and of memcached. One client's
// refused commands must not end the connection that the proxy shares among its clients.
func TestClientsShareAProxy(t *testing.T) {
	memcached := []string{filepath.Join(clientsBuild(t), "memcached"), "-u", "root", "-t", "1"}
	c := prepare(t, 2, "KAI_PARTITIONS=16", "KAI_REQUEST_TIMEOUT=30s")
	expiring, plain := c.Nodes[0], c.Nodes[1] // two clusters of one node
	startAlone(t, expiring)
	startAlone(t, plain, "KAI_EXPIRATION=false")
	subnet := strings.TrimSuffix(plain.IP, "2")
	control := subnet + "3"
	rig.StartServer(t, control+":11211", append(memcached, "-l", control)...)

	const large = 8 << 20 // more than the sockets buffer
	oversized := fmt.Sprintf("set large 0 0 %d\r\n%s\r\n", large, strings.Repeat("x", large))
	const tooLarge, expiry = "SERVER_ERROR object too large for cache", "set expiring 0 60 1\r\nx\r\n"
	for i, test := range []struct {
		name, proxy, server, request, want string
		disturbs                           bool
	}{
		{"memcached with large value", "twemproxy", control, oversized, tooLarge, false},
		{"Kai with large value", "twemproxy", plain.IP, oversized, tooLarge, false},
		{"Kai with refused expiry", "twemproxy", plain.IP, expiry, "CLIENT_ERROR", false},
		{"memcached with large value", "memcached", control, oversized, tooLarge, false},
		{"Kai with large value", "memcached", expiring.IP, oversized, tooLarge, false},
		{"memcached with expiry", "memcached", control, expiry, "STORED", false},
		{"Kai with expiry", "memcached", expiring.IP, expiry, "STORED", false},
		// This proxy reconnects after any CLIENT_ERROR.
		{"memcached with client error", "memcached", control, "incr text 1\r\n", "CLIENT_ERROR", true},
		{"Kai with refused expiry", "memcached", plain.IP, expiry, "CLIENT_ERROR", true},
	} {
		t.Run(test.proxy+" before "+test.name, func(t *testing.T) {
			ip := fmt.Sprint(subnet, 10+i)
			hosts := strings.NewReplacer("127.0.0.1", ip, "kai:", test.server+":")
			recipe := func(language string) string {
				return rig.SavedRecipe(t, hosts.Replace(rig.Printed(t, "load-balancers.md", language)))
			}
			if test.proxy == "twemproxy" {
				rig.StartServer(t, ip+":11211", "nutcracker", "-c", recipe("yaml"), "-a", ip)
			} else {
				options := "proxy_config=routelib,proxy_arg=" + recipe("lua")
				rig.StartServer(t, ip+":11211", append(memcached, "-l", ip, "-I", "16m", "-o", options)...)
			}
			failures, reconnects := shareProxy(t, ip+":11211", test.server+":11211", test.request, test.want,
				test.disturbs)
			t.Logf("%d commands of other clients failed, and the proxy reconnected %d times", len(failures), reconnects)
			if (reconnects > 0) != test.disturbs || len(failures) > 0 && !test.disturbs {
				t.Errorf("the proxy reconnected %d times, and other clients got %.300q", reconnects, failures)
			}
		})
	}
}

// sendLine sends a request, and returns the first line of the reply.
func sendLine(cl *rig.Client, request string) string {
	if err := cl.Conn.SetDeadline(time.Now().Add(rig.Slow)); err != nil {
		return err.Error()
	}
	if _, err := io.WriteString(cl.Conn, request); err != nil {
		return err.Error()
	}
	line, err := cl.Line()
	if err != nil {
		return err.Error()
	}
	return line
}

// shareProxy sends a request several times, or once, while other clients write through the same proxy. It returns their
// failures, and the number of connections that the server accepted meanwhile.
func shareProxy(t *testing.T, proxy, server, request, want string, once bool) (failures []string, reconnects int) {
	connect := func(addr string) *rig.Client {
		cl, err := rig.Dial(addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cl.Close)
		return cl
	}
	sender, monitor := connect(proxy), connect(server)
	const write = "set text 0 0 1\r\nx\r\n"
	awaitProxy := func() {
		rig.Eventually(t, rig.Slow, "the proxy serves", func() error {
			if got := sendLine(sender, write); got != "STORED" {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
	}
	awaitProxy()
	before := acceptedConnections(t, monitor)

	var others sync.WaitGroup
	var mu sync.Mutex
	done := make(chan struct{})
	for range 3 {
		cl := connect(proxy)
		others.Go(func() {
			for {
				if got := sendLine(cl, write); got != "STORED" {
					mu.Lock()
					failures = append(failures, got)
					mu.Unlock()
				}
				select {
				case <-done:
					return
				case <-time.After(time.Millisecond):
				}
			}
		})
	}
	for i := 0; i == 0 || i < 5 && !once; i++ {
		if got := sendLine(sender, request); !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %s", got, want)
		}
	}
	close(done)
	others.Wait()
	awaitProxy()
	return failures, acceptedConnections(t, monitor) - before
}

func acceptedConnections(t *testing.T, cl *rig.Client) (count int) {
	t.Helper()
	for line := sendLine(cl, "stats\r\n"); line != "END"; line = sendLine(cl, "") {
		if !strings.HasPrefix(line, "STAT ") {
			t.Fatalf("stats: %s", line)
		}
		_, _ = fmt.Sscanf(line, "STAT total_connections %d", &count) // other lines do not match
	}
	return count
}

// TestClientsCollectd lets collectd's memcached plugin read a node with KAI_STATS=short.
func TestClientsCollectd(t *testing.T) {
	clientsBuild(t)
	n, dir := prepare(t, 1, "KAI_PARTITIONS=16", "KAI_STATS=short").Nodes[0], t.TempDir()
	startAlone(t, n)
	settings := rig.SavedRecipe(t, fmt.Sprintf(`Hostname "test"
BaseDir %q
Interval 0.2
LoadPlugin memcached
LoadPlugin csv
<Plugin memcached>
  <Instance "kai">
    Address %q
  </Instance>
</Plugin>
<Plugin csv>
  DataDir %[1]q
</Plugin>
`, dir, n.IP))
	cmd := exec.CommandContext(t.Context(), "collectd", "-f", "-C", settings)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it
	rig.Eventually(t, rig.Slow, "collectd stores its series", func() error {
		for _, series := range []string{"memcached_command-get", "memcached_command-set", "memcached_ops-hits",
			"memcached_connections-current", "memcached_items-current", "memcached_octets", "df-cache"} {
			if files, _ := filepath.Glob(filepath.Join(dir, "*", "memcached-kai", series+"-*")); len(files) == 0 {
				return fmt.Errorf("no series %s", series)
			}
		}
		return nil
	})
}

package node

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/test/testwait"
)

// TestStopLeavesNothingUnknown: one of three nodes stops under load. Clients of the others hear of each write that it is stored, or not applied.
func TestStopLeavesNothingUnknown(t *testing.T) {
	addrs, stops := runNodes(t, 3, func(int) map[string]string {
		return map[string]string{"KAI_REQUEST_TIMEOUT": "30s"} // a stalled machine must not cause unknown outcomes
	})
	var replies atomic.Int64
	var end atomic.Bool
	var clients sync.WaitGroup
	for c := range 16 {
		clients.Go(func() {
			nc, err := net.Dial("tcp", addrs[4*(c%2)])
			if err != nil {
				t.Error(err)
				return
			}
			defer nc.Close()
			for r, i := bufio.NewReader(nc), 0; !end.Load(); i++ {
				if said := set(nc, r, fmt.Sprintf("%d-%d", c, i)); said != "STORED" && !strings.Contains(said, "not applied") {
					t.Error(said)
					return
				}
				replies.Add(1)
			}
		})
	}
	defer clients.Wait()
	defer end.Store(true)
	awaitReplies := func() {
		target := replies.Load() + 1000
		testwait.Until(t, "clients get replies", func() bool { return replies.Load() >= target || t.Failed() })
	}
	awaitReplies()
	stops[2]()
	testwait.Until(t, "the node has stopped", func() bool { return !get(addrs[11], "drain", new(console.Drain)) })
	awaitReplies()
}

// TestStopAnswersWhatOthersWaitFor: a node stops while it looks for a quorum for what another node's clients have sent. It goes on for as long as they wait, so that they hear
// that nothing was done.
func TestStopAnswersWhatOthersWaitFor(t *testing.T) {
	t.Parallel()
	const timeout = 6 * time.Second
	way, gossip := &passage{}, bindAddrs(t, 1)[0]
	way.open(t)
	addrs, stops := runNodes(t, 2, func(i int) map[string]string {
		env := map[string]string{"KAI_QUORUM": "2:2:2", "KAI_REQUEST_TIMEOUT": timeout.String()}
		if i == 0 { // the other one reaches it by the passage only
			env["KAI_ADVERTISE"], env["KAI_PEER_LISTEN"], env["KAI_GOSSIP_LISTEN"] = "127.0.0.2", way.to, strings.Replace(gossip, "127.0.0.1", "127.0.0.2", 1)
		}
		return env
	})
	way.close()
	forwarded := func() string {
		return regexp.MustCompile(`kai_forwarded \d+`).FindString(ask(t, addrs[0], "stats\r\n"))
	}
	before := forwarded()
	var clients sync.WaitGroup
	for i := range 16 { // half of them are the other node's to decide
		nc, err := net.Dial("tcp", addrs[0])
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		began := time.Now()
		clients.Go(func() {
			said := set(nc, bufio.NewReader(nc), fmt.Sprintf("late-%d", i))
			if strings.Contains(said, "unknown") && time.Since(began) < timeout*3/4 {
				t.Errorf("after %v: %s", time.Since(began), said)
			}
		})
	}
	testwait.Until(t, "writes are forwarded", func() bool { return forwarded() != before })
	stops[1]()
	clients.Wait()
}

// passage passes connections on, from 127.0.0.2 to the same port of 127.0.0.1, until it is closed.
type passage struct {
	to    string
	ln    net.Listener
	mu    sync.Mutex
	conns []net.Conn
}

func (p *passage) open(t *testing.T) {
	p.to = bindAddrs(t, 1)[0]
	_, port, _ := net.SplitHostPort(p.to)
	var err error
	if p.ln, err = net.Listen("tcp", "127.0.0.2:"+port); err != nil {
		t.Skipf("SKIPPED: no second address on loopback: %v", err)
	}
	t.Cleanup(p.close)
	go func() {
		for {
			near, err := p.ln.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", p.to)
			if err != nil {
				_ = near.Close()
				continue
			}
			p.mu.Lock()
			p.conns = append(p.conns, near, far)
			p.mu.Unlock()
			for _, way := range [2][2]net.Conn{{near, far}, {far, near}} {
				go func() {
					_, _ = io.Copy(way[0], way[1])
					_ = way[0].Close()
				}()
			}
		}
	}()
}

func (p *passage) close() {
	_ = p.ln.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		_ = c.Close()
	}
}

// TestStopWaitsForLoadBalancers: a node that is to stop says at once that it is not ready, and takes new connections until KAI_SHUTDOWN_DELAY is over.
func TestStopWaitsForLoadBalancers(t *testing.T) {
	t.Parallel() // it mostly waits
	addrs, stops := runNodes(t, 2, func(i int) map[string]string {
		return map[string]string{"KAI_SHUTDOWN_DELAY": fmt.Sprintf("%ds", 4*i)}
	})
	ready := func() int {
		r, err := http.Get("http://" + addrs[4+3] + "/readyz")
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		return r.StatusCode
	}
	testwait.Until(t, "the node is ready", func() bool { return ready() == http.StatusOK })
	stops[1]()
	testwait.Until(t, "the node is not ready", func() bool { return ready() != http.StatusOK })
	if ask(t, addrs[4], "set k 0 0 1\r\nv\r\n") != "STORED\r\n" {
		t.Error("it does not serve new connections")
	}
	testwait.Until(t, "the node has stopped", func() bool { return !stores(addrs[4]) })
}

// TestStopBeforeTheFounding: a node that never was ready does not wait for load balancers.
func TestStopBeforeTheFounding(t *testing.T) {
	addrs := bindAddrs(t, 4)
	stop := runNode(t, new(sync.WaitGroup), addrs, map[string]string{
		"KAI_BOOTSTRAP_EXPECT": "2", "KAI_DISCOVERY": "static:" + addrs[1], "KAI_SHUTDOWN_DELAY": "3m",
	})
	if reply := ask(t, addrs[0], "version\r\n"); !strings.HasPrefix(reply, "VERSION") {
		t.Errorf("version before the bootstrap: %q", reply)
	}
	held, err := net.Dial("tcp", addrs[0])
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()
	replies := bufio.NewReader(held)
	_, _ = io.WriteString(held, "version\r\n") // its reply shows that the node has accepted the connection
	_, _ = replies.ReadString('\n')
	_, _ = io.WriteString(held, "set k 0 0 1\r\nv\r\n")
	stop()
	if reply, err := replies.ReadString('\n'); !strings.Contains(reply, "(not applied)") {
		t.Errorf("reply before the bootstrap: %q, %v", reply, err)
	}
	testwait.Until(t, "the node has stopped", func() bool { return !get(addrs[3], "drain", new(console.Drain)) })
}

// TestAddressOfAnotherMachine: settings that were copied from there are told as such, not as a port that is taken.
func TestAddressOfAnotherMachine(t *testing.T) {
	cfg, err := Load(map[string]string{"KAI_DATA_DIR": t.TempDir(), "KAI_LISTEN": "192.0.2.1:11211"})
	if err != nil {
		t.Fatal(err)
	}
	err = Run(t.Context(), cfg, Options{Logger: slog.New(slog.DiscardHandler)})
	if err == nil || !strings.Contains(err.Error(), "KAI_LISTEN") || !strings.Contains(err.Error(), "an address that this machine has") {
		t.Error(err)
	}
}

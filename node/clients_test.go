package node

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// alone runs one node on its own until stop is called, which returns when it has ended. It is there for clients at addr.
func alone(t *testing.T, dir string, settings ...string) (addr string, stop func()) {
	t.Helper()
	addrs := bindAddrs(t, 4)
	env := map[string]string{
		"KAI_DATA_DIR": dir, "KAI_PARTITIONS": "64", "KAI_DURABILITY": "interval",
		"KAI_LISTEN": addrs[0], "KAI_GOSSIP_LISTEN": addrs[1], "KAI_PEER_LISTEN": addrs[2], "KAI_ADMIN_LISTEN": addrs[3],
	}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		env[name] = value
	}
	cfg, err := Load(env)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ready, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		opts := Options{Logger: slog.New(slog.DiscardHandler), Listeners: takeListeners(cfg)}
		opts.Ready = func() { close(ready) }
		if err := Run(ctx, cfg, opts); err != nil {
			t.Error(err)
		}
	}()
	select {
	case <-ready:
	case <-ended:
		t.FailNow()
	}
	stop = func() { cancel(); <-ended }
	t.Cleanup(stop)
	return addrs[0], stop
}

// TestSameAsMemcached has the tests of room memcache compare a whole node with memcached: its store is not a map behind a lock, but quorum, replica and
// store, where commands of one pipeline and one key run together. They are tests of another process, since they measure their own memory, too.
func TestSameAsMemcached(t *testing.T) {
	if _, err := exec.LookPath("memcached"); err != nil {
		t.Skip("SKIPPED: memcached is not installed, so nothing is compared with it (apt-get install memcached)")
	}
	addr, _ := alone(t, t.TempDir(), "KAI_EXPIRATION=true", "KAI_FLUSH_ALL=true")
	compare := exec.Command("go", "test", "-vet=off", "kai/node/internal/frontend/memcache",
		"-run", "SameAsMemcached", "-count=1")
	compare.Env = append(os.Environ(), "KAI_COMPARED="+addr)
	if out, err := compare.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestItemsInStats: curr_items and bytes are what the node holds, also after a restart, and total_items is what clients have stored since its start.
func TestItemsInStats(t *testing.T) {
	dir := t.TempDir()
	addr, stop := alone(t, dir)
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	r := bufio.NewReader(nc)
	for i := range 100 {
		set(nc, r, fmt.Sprintf("key%02d", i%90))
	}
	_, _ = fmt.Fprint(nc, "append key00 0 0 3\r\nabc\r\nadd key01 0 0 1\r\n1\r\ndelete key02\r\nget key00\r\n")
	wantStats(t, addr, "curr_items 89", "bytes 537", "total_items 101") // 5 bytes of each key, 1 of the value, 3 appended
	stop()
	addr, _ = alone(t, dir)
	wantStats(t, addr, "curr_items 89", "bytes 537", "total_items 0")
}

// wantStats waits until stats has want: a node that has just started looks first what it holds.
func wantStats(t *testing.T, addr string, want ...string) {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	r := bufio.NewReader(nc)
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		_, _ = fmt.Fprint(nc, "stats\r\n")
		said, missing := "", ""
		for !strings.HasSuffix(said, "END\r\n") {
			line, err := r.ReadString('\n')
			if err != nil {
				t.Fatal(err)
			}
			said += line
		}
		for _, w := range want {
			if !strings.Contains(said, "STAT "+w+"\r\n") {
				missing = w
			}
		}
		if missing == "" {
			return
		}
		if time.Since(began) > 30*time.Second {
			t.Fatalf("stats lacks %q: %s", missing, said)
		}
	}
}

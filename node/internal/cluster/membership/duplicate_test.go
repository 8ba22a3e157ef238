package membership

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func process(number uint64) func(*Options) { return func(o *Options) { o.Self.Process = number } }

// link imitates the handshake of a peer connection: the server decides first.
func link(client, server *node) error {
	if err := server.Admit(client.id, client.Boot(), client.options.Self.Process); err != nil {
		return err
	}
	return client.Admit(server.id, server.Boot(), server.options.Self.Process)
}

func (n *node) mustLink(server *node) {
	n.world.t.Helper()
	n.world.eventually(time.Second, "link admitted", func() bool { return link(n, server) == nil })
}

func (n *node) stopped() bool {
	select {
	case <-n.ended:
		return true
	default:
		return false
	}
}

func (n *node) exitError() error {
	n.world.t.Helper()
	n.world.eventually(time.Minute, "the process at "+n.addr+" stops", n.stopped)
	return n.err
}

// withOriginal starts three nodes, and a fourth that has a link to them.
func withOriginal(w *world) (peers []*node, original *node) {
	peers = three(w, nil)
	original = w.start(4, nodeAddr(4), &disk{boot: 1}, process(1))
	w.net.set(func() { w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3), nodeAddr(4)} })
	w.eventually(time.Minute, "joined", one(peers[0], original))
	w.eventually(time.Minute, "known", all("1 2 3 4", peers...))
	original.mustLink(peers[0])
	return peers, original
}

func (d *disk) copyWithBoot(boot uint64) *disk {
	state, _ := d.Load()
	return &disk{state: state, boot: boot}
}

func TestCopyDoesNotDisableTheOriginal(t *testing.T) {
	for name, boot := range map[string]uint64{"copied before the start": 1, "copied live": 2, "started elsewhere": 7} {
		for _, delay := range []time.Duration{2 * time.Second, 2 * newcomer} {
			t.Run(fmt.Sprint(name, " ", delay), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { testCopy(t, boot, delay) })
			})
		}
	}
}

func testCopy(t *testing.T, boot uint64, delay time.Duration) {
	w := newWorld(t, boot)
	defer w.close()
	peers, original := withOriginal(w)
	time.Sleep(delay)
	rejected := func(number uint64) {
		t.Helper()
		copied := w.start(4, nodeAddr(9), original.disk.copyWithBoot(boot), process(number))
		if link(copied, peers[0]) == nil {
			t.Fatal("a link from the copy was admitted")
		}
		if err := copied.exitError(); !errors.Is(err, ErrDirectory) || !strings.Contains(err.Error(), "copy") {
			t.Fatalf("the copy stopped with %v", err)
		}
	}
	rejected(2)
	select {
	case seen := <-original.Copies():
		original.disk.boot = seen + 1
		original.SetBoot(seen + 1)
	case <-time.After(10 * time.Second):
	}
	time.Sleep(20 * time.Second)
	if original.stopped() {
		t.Fatalf("the original stopped: %v", original.err)
	}
	for _, p := range peers {
		if p.logs.has("node dead") || p.logs.has("node left") {
			t.Errorf("the copy's exit was attributed to the original:\n%s", tail(p.logs))
		}
	}

	original.stop()
	<-original.ended
	rejected(3) // a supervisor keeps restarting the copy
	restarted := w.start(4, nodeAddr(4), original.disk, process(4))
	w.eventually(time.Minute, "restarted", all("1 2 3 4", append(peers, restarted)...))
	restarted.mustLink(peers[0])
}

func TestCopyOfAStandaloneNodeStops(t *testing.T) {
	for boot := range uint64(2) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, boot)
			defer w.close()
			w.seeds = []string{nodeAddr(1)}
			original := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { o.Expect, o.Self.Process = 1, 1 })
			w.eventually(time.Minute, "bootstrapped", one(original))
			time.Sleep(2 * time.Second)
			err := w.start(1, nodeAddr(9), original.disk.copyWithBoot(boot), process(2)).exitError()
			if time.Sleep(10 * time.Second); err == nil || original.stopped() {
				t.Errorf("copy: %v; original stopped: %v", err, original.stopped())
			}
		})
	}
}

// A copy that peers admitted while the original was unreachable holds votes that the original lacks.
func TestAdmittedCopySupersedesTheOriginal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		peers, original := withOriginal(w)
		w.net.set(func() { w.net.cut = func(a, b string) bool { return a == original.addr || b == original.addr } })
		time.Sleep(newcomer)
		copied := w.start(4, nodeAddr(9), original.disk.copyWithBoot(original.Boot()), process(2))
		copied.mustLink(peers[0])
		time.Sleep(10 * time.Second)
		w.net.set(func() { w.net.cut = func(a, b string) bool { return false } })
		if err := original.exitError(); err == nil || errors.Is(err, ErrDirectory) || len(original.Copies()) > 0 {
			t.Errorf("the original stopped with %v, and was asked to raise its count %d times", err, len(original.Copies()))
		}
		if time.Sleep(10 * time.Second); copied.stopped() || link(original, peers[0]) == nil {
			t.Error("the stale directory won")
		}
	})
}

// A node without seeds restarts before peers notice its crash. Its links must not wait for a periodic state exchange.
func TestQuickRestartIsNotACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		peers, original := withOriginal(w)
		original.fail(ErrDirectory) // stops at once and announces nothing, like a crash
		<-original.ended
		restarted := w.start(4, nodeAddr(4), original.disk, func(o *Options) { o.Self.Process, o.Find = 2, nil })
		restarted.mustLink(peers[0])
	})
}

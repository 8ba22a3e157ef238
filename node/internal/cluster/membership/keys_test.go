package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"
)

func withKey(key string) func(*Options) {
	return func(o *Options) {
		if o.Keys = nil; key != "" {
			o.Keys = [][]byte{[]byte(key)}
		}
	}
}

const rightKey, wrongKey = "the cluster's key, of 32 bytes..", "some other key of just 32 bytes."

// besideCluster bootstraps a cluster of two nodes, and then lets two empty nodes discover it and each other.
func besideCluster(w *world, change func(*Options)) (member *node, empty []*node) {
	w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3), nodeAddr(4)}
	start := func(i int, change func(*Options)) *node {
		return w.start(i, nodeAddr(i), &disk{}, func(o *Options) { change(o); o.Expect = 2 })
	}
	a, b := start(1, withKey(rightKey)), start(2, withKey(rightKey))
	w.eventually(time.Minute, "a cluster", one(a, b))
	empty = []*node{start(3, change), start(4, change)}
	time.Sleep(2 * time.Minute)
	return a, empty
}

// Replacements that share a wrong secret are numerous enough to bootstrap, but must not.
func replacementsWithKey(key string) func(*world) error {
	return func(w *world) error {
		if _, empty := besideCluster(w, withKey(key)); empty[0].cluster() != "" || empty[1].cluster() != "" {
			return errors.New("the replacements bootstrapped an empty cluster")
		}
		return nil
	}
}

func hibernationWithAnotherKey(w *world) error {
	w.seeds = []string{nodeAddr(1), nodeAddr(2)}
	// It stands for an old node that is back, but has no quorum to resume with yet.
	w.start(1, nodeAddr(1), &disk{}, func(o *Options) { withKey(rightKey)(o); o.Expect = 3 })
	r := &sleeping{register: register{founded: testFounding()}, hibernated: true}
	n := w.start(2, nodeAddr(2), &disk{}, func(o *Options) { withKey(wrongKey)(o); o.Expect, o.Registry = 3, r })
	time.Sleep(2 * time.Minute)
	if ground, _ := r.Ground(context.Background()); !ground.Hibernated || n.cluster() != "" {
		return fmt.Errorf("it took the cluster over: %+v", ground)
	}
	return nil
}

func TestNodesWithAnotherKeySayWhyTheyWait(t *testing.T) {
	for _, key := range []string{"", wrongKey} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 2)
			defer w.close()
			a, empty := besideCluster(w, withKey(key))
			for _, n := range empty {
				for _, want := range []string{"failed to join", "KAI_CLUSTER_SECRET", "a KAI_CLUSTER of its own"} {
					if !strings.Contains(n.Trouble(), want) || !n.logs.has("level=ERROR", want) {
						t.Errorf("key %q: no %q in the log or in %q", key, want, n.Trouble())
					}
				}
			}
			if len(a.View().Nodes) != 2 || a.Stats().Unauthenticated == 0 || !a.logs.has("level=WARN", "refused gossip") {
				t.Errorf("key %q: the cluster sees %d nodes, %+v", key, len(a.View().Nodes), a.Stats())
			}
		})
	}
}

func TestAnotherKeyPreventsNoBootstrapUnlessDiscoveredUnderTheSameName(t *testing.T) {
	for name, change := range map[string]func(*Options){
		"own name": func(o *Options) { o.Cluster = "separate" },
		// The older cluster still contacts these nodes.
		"own seeds": func(o *Options) {
			o.Find = func(context.Context) ([]string, error) { return []string{nodeAddr(3), nodeAddr(4)}, nil }
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 2)
			defer w.close()
			a, empty := besideCluster(w, func(o *Options) { withKey(wrongKey)(o); change(o) })
			if id := empty[0].cluster(); id == "" || id != empty[1].cluster() || id == a.cluster() {
				t.Errorf("%s: no separate cluster: %s", name, empty[0].Trouble())
			}
		})
	}
}

func TestPlaintextAndEncryptedGossipMixOnlyInAdjacentSteps(t *testing.T) {
	steps := []func(*Options){
		withKey(""),
		func(o *Options) { withKey(rightKey)(o); o.AcceptPlaintext, o.SendPlaintext = true, true },
		func(o *Options) { withKey(rightKey)(o); o.AcceptPlaintext = true },
		withKey(rightKey),
	}
	for i := range steps {
		for j := i; j < len(steps); j++ {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 3)
				defer w.close()
				w.seeds = []string{nodeAddr(1), nodeAddr(2)}
				a := w.start(1, nodeAddr(1), &disk{}, func(o *Options) { steps[i](o); o.Expect = 2 })
				b := w.start(2, nodeAddr(2), &disk{}, func(o *Options) { steps[j](o); o.Expect = 2 })
				time.Sleep(time.Minute)
				if joined := a.cluster() != "" && a.cluster() == b.cluster(); joined != (j-i <= 1) {
					t.Errorf("steps %d and %d: joined %t", i, j, joined)
				} else if joined && (a.logs.has("node dead") || a.Stats().Unauthenticated+b.Stats().Unauthenticated > 0) {
					t.Errorf("steps %d and %d lose messages", i, j)
				}
			})
		}
	}
}

// channelTransport delivers what a test puts in.
type channelTransport struct {
	memberlist.Transport
	packets chan *memberlist.Packet
	streams chan net.Conn
}

func (c channelTransport) PacketCh() <-chan *memberlist.Packet { return c.packets }
func (c channelTransport) StreamCh() <-chan net.Conn           { return c.streams }
func (c channelTransport) Shutdown() error                     { return nil }

const testLabel = "\xf4\x03kai"

func newTestGuard(t *testing.T) (*guard, channelTransport) {
	inner := channelTransport{packets: make(chan *memberlist.Packet), streams: make(chan net.Conn)}
	g := newGuard(&Membership{log: slog.New(slog.DiscardHandler)}, inner, len(testLabel))
	t.Cleanup(func() { _ = g.Shutdown() })
	return g, inner
}

// open passes a stream through the guard. The sender writes content and then stalls.
func (c channelTransport) open(t *testing.T, g *guard, content []byte) net.Conn {
	sender, receiver := net.Pipe()
	t.Cleanup(func() { _ = sender.Close() })
	go func() { _, _ = sender.Write(content) }()
	c.streams <- receiver
	return <-g.StreamCh()
}

func TestStalledStreamsKeepNoNodeOut(t *testing.T) {
	g, inner := newTestGuard(t)
	oldest := inner.open(t, g, nil)
	for range maxStreams - 1 {
		inner.open(t, g, nil)
	}
	if _, err := io.ReadFull(inner.open(t, g, []byte(testLabel)), make([]byte, len(testLabel))); err != nil {
		t.Errorf("a new stream is not served: %v", err)
	}
	if _, err := oldest.Read(make([]byte, 1)); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("the oldest stream: %v", err)
	}
}

func TestStreamsShareABoundedBuffer(t *testing.T) {
	g, inner := newTestGuard(t)
	read := func(size int) (net.Conn, error) {
		stream := inner.open(t, g, bytes.Repeat([]byte{1}, size))
		_, err := io.CopyN(io.Discard, stream, int64(size))
		return stream, err
	}
	large, err := read(streamBytes + sharedStreamBytes)
	if err != nil {
		t.Fatal(err)
	}
	refused, err := read(2 * streamBytes)
	if !errors.Is(err, errStreamTooLarge) {
		t.Errorf("a second large stream: %v", err)
	}
	if _, err := read(streamBytes); err != nil {
		t.Errorf("an ordinary stream beside a large one: %v", err)
	}
	if _, _ = large.Close(), refused.Close(); g.shared.Load() != 0 {
		t.Errorf("%d bytes remain reserved", g.shared.Load())
	}
}

func TestPaddedFormatNeverReachesMemberlist(t *testing.T) {
	g, inner := newTestGuard(t)
	for _, format := range []string{"\x00", "\x01"} {
		inner.packets <- &memberlist.Packet{Buf: []byte(testLabel + format + "rest"), From: &net.UDPAddr{}}
		stream := inner.open(t, g, []byte(testLabel+"\x0a\x00\x00\x00\x40"+format))
		if _, err := io.ReadFull(stream, make([]byte, len(testLabel)+6)); (err == nil) != (format == "\x01") {
			t.Errorf("a stream in format %q: %v", format, err)
		}
	}
	if p := <-g.PacketCh(); p.Buf[len(testLabel)] != 1 || g.m.Stats().Unauthenticated != 1 {
		t.Errorf("packet %q, %+v", p.Buf, g.m.Stats())
	}
}

func TestStrangersCannotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		m := &Membership{log: slog.New(slog.NewTextHandler(&out, nil))}
		log := m.newGossipLog()
		for range 1000 {
			_, _ = log.Write([]byte("[ERR] memberlist: Decrypt packet failed: no installed keys could decrypt\n"))
			_, _ = log.Write([]byte("[ERR] memberlist: discarding packet with unacceptable label\n"))
		}
		if lines := strings.Count(out.String(), "\n"); lines != 31 || m.Stats().Unauthenticated != 1000 {
			t.Errorf("%d lines, %+v", lines, m.Stats())
		}
	})
}

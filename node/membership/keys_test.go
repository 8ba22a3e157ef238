package membership

import (
	"bytes"
	"errors"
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

// Replacements that share a wrong secret are numerous enough to bootstrap, but must not.
func TestNodesWithAnotherKeyBootstrapNothingTogether(t *testing.T) {
	for _, key := range []string{"", wrongKey} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 2)
			defer w.close()
			w.seeds = []string{nodeAddr(1), nodeAddr(2), nodeAddr(3), nodeAddr(4)}
			start := func(i int, key string) *node {
				return w.start(i, nodeAddr(i), &disk{}, func(o *Options) { withKey(key)(o); o.Expect = 2 })
			}
			a, b := start(1, rightKey), start(2, rightKey)
			w.eventually(time.Minute, "a cluster", one(a, b))
			strangers := []*node{start(3, key), start(4, key)}
			time.Sleep(2 * time.Minute)
			for _, n := range strangers {
				if n.cluster() != "" || !strings.Contains(n.Trouble(), "KAI_CLUSTER_SECRET") ||
					!n.logs.has("level=ERROR", "KAI_CLUSTER_SECRET") {
					t.Errorf("key %q: bootstrapped %q, trouble %q", key, n.cluster(), n.Trouble())
				}
			}
			if len(a.View().Nodes) != 2 || a.Stats().Unauthenticated == 0 || !a.logs.has("level=WARN", "refused gossip") {
				t.Errorf("key %q: the cluster sees %d nodes, %+v", key, len(a.View().Nodes), a.Stats())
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

func TestNodeWithAnotherKeyLeavesAHibernationAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 4)
		defer w.close()
		w.seeds = []string{nodeAddr(1), nodeAddr(2)}
		// It stands for an old node that is back, but has no quorum to resume with yet.
		w.start(1, nodeAddr(1), &disk{}, func(o *Options) { withKey(rightKey)(o); o.Expect = 3 })
		r := &sleeping{register: register{founded: testFounding()}, hibernated: true}
		n := w.start(2, nodeAddr(2), &disk{}, func(o *Options) { withKey(wrongKey)(o); o.Expect, o.Registry = 3, r })
		time.Sleep(2 * time.Minute)
		if ground, _ := r.Ground(t.Context()); !ground.Hibernated || n.cluster() != "" {
			t.Errorf("it took the cluster over: %+v", ground)
		}
	})
}

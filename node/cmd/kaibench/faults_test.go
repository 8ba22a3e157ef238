package main

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"
)

func TestDelayProxyKeepsBytesAndClose(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = ln.Close() }()
	sent := printable(rand.New(rand.NewPCG(1, 1)), 2*delayChunks*delayChunkSize)
	go func() {
		if nc, err := ln.Accept(); err == nil {
			_, _ = nc.Write(sent) // the reader notices a failure
			_ = nc.Close()
		}
	}()
	p, err := startDelayProxy("127.0.0.1:0", ln.Addr().String(), time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	nc, err := dialTarget(t.Context(), p.ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	if got, err := io.ReadAll(nc); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("received %d of %d bytes, or other bytes: %v", len(got), len(sent), err)
	}
}

func TestDelayProxyDelaysBothDirections(t *testing.T) {
	const want = 20 * time.Millisecond
	if got, err := measureRoundTrip(t.Context(), want); err != nil || got < want {
		t.Errorf("the round trip is %v, want at least %v: %v", got, want, err)
	}
}

func TestFaultTableHasMediansAndCountsFailedRequests(t *testing.T) {
	l := Load{Targets: []string{"-"}, Conns: 1, Duration: time.Second}
	cell := func(f fault, delay time.Duration, o outcome, latency time.Duration) faultCell {
		clients := l.clients()
		clients[0].readAt = latency
		clients[0].count(window{end: l.Duration}, request{}, o)
		return faultCell{system: "kai", delay: delay, fault: f, result: merge(l, clients, 0)}
	}
	// The histogram rounds these latencies up to 2^20 and 2^30 ns.
	r := faultReport{plan: &faultPlan{}, cells: []faultCell{
		cell(faults[0], 0, hit, 1<<30-1),
		cell(faults[3], 0, refused, 1<<30-1),
		cell(faults[0], 0, hit, 1<<20-1),
		cell(faults[3], 0, hit, 1<<30-1),
		cell(faults[0], 0, hit, 1<<20-1),
		cell(faults[3], 0, hit, 1<<20-1),
		cell(faults[3], time.Millisecond, hit, 1<<20-1),
	}}
	var out strings.Builder
	r.print(&out)
	want := "| loopback | kai | is healthy | 1.05 | 1 | 1.05 | 0 | 3 |\n" +
		"| loopback | kai | is paused | 1074 | 1024 | 1074 | 1 | 3 |\n" +
		"| 1 ms | kai | is paused | 1.05 | - | 1.05 | 0 | 1 |\n"
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got\n%s\nwant it to end with\n%s", &out, want)
	}
}

func TestFaultsRejectsInvalidFlags(t *testing.T) {
	for _, args := range []string{
		"-systems memcached", "-systems kai-1-always", "-systems kai-3-never", "-rows sick", "-rows none,paused",
		"-delays 1", "-delays -1ms", "-rate 0", "-rounds 0", "-duration 0", "-rows none -quiet=false",
	} {
		if code := command(t.Context(), strings.Fields("faults "+args), io.Discard, io.Discard); code != exitUsage {
			t.Errorf("%s: exit code %d, want %d", args, code, exitUsage)
		}
	}
}

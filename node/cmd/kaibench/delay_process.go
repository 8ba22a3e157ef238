package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"time"
)

// delayReady is what "kaibench delay" prints once it listens.
const delayReady = "listening"

// delayCommand is "kaibench delay", which the faults command starts. In a process of its own the proxy does not wait
// for the load generator's goroutines or its garbage collector, and its processor time can be reported.
func delayCommand(ctx context.Context, args []string, out, note io.Writer) error {
	fs := flag.NewFlagSet("kaibench delay", flag.ContinueOnError)
	roundTrip := fs.Duration("round-trip", time.Millisecond, "time to add to a round trip")
	addrs := fs.String("listen", "", "loopback addresses; each is relayed to the same port of the next IP address")
	counts := fs.String("counts", "", "an address at which to report the traffic of the only relayed one")
	if err := parse(fs, args, note); err != nil {
		return err
	}
	for addr := range strings.SplitSeq(*addrs, ",") {
		if a, err := netip.ParseAddrPort(addr); err != nil || !a.Addr().IsLoopback() || !a.Addr().Next().IsLoopback() {
			return usagef("-listen %q: must be a loopback ip:port", addr)
		}
		p, err := startDelayProxy(addr, behindProxy(addr), *roundTrip)
		if err != nil {
			return err
		}
		defer p.close()
		if *counts != "" {
			ln, err := net.Listen("tcp", *counts)
			if err != nil {
				return err
			}
			defer func() { _ = ln.Close() }()
			go p.traffic.report(ln)
		}
	}
	_, _ = fmt.Fprintln(out, delayReady)
	<-ctx.Done()
	return nil
}

// behindProxy returns the address to which a proxy on addr relays. Kai advertises the port that it listens on, so
// only the IP address differs.
func behindProxy(addr string) string {
	a := netip.MustParseAddrPort(addr)
	return netip.AddrPortFrom(a.Addr().Next(), a.Port()).String()
}

// delayPeers starts the proxy for the addresses at which the system's nodes reach each other, if it has a round trip.
func (s *system) delayPeers(ctx context.Context, addrs []string) error {
	if s.roundTrip == 0 {
		return nil
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self, "delay", "-round-trip", s.roundTrip.String(), "-listen", strings.Join(addrs, ","),
		"-counts", s.counts)
	cmd.Env = []string{"GOMAXPROCS=1"}
	if s.proxy, err = startProcess("proxy", cmd, s.dir); err != nil {
		return err
	}
	return s.proxy.await(ctx, grace, func() bool { return string(tail(s.proxy.log)) == delayReady })
}

// peerListen returns where a node must listen so that its peers reach it at addr.
func (s *system) peerListen(addr string) string {
	if s.proxy == nil {
		return addr
	}
	return behindProxy(addr)
}

// proxyCPU is the processor time of the system's proxy so far.
func (s *system) proxyCPU() time.Duration {
	if s.proxy == nil {
		return 0
	}
	return s.proxy.cpu()
}

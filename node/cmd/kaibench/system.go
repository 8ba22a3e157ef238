package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// memcachedName is the system all ratios refer to.
const memcachedName = "memcached"

// system is one thing under test: memcached, etcd, or Kai with one or three nodes.
type system struct {
	name    string
	nodes   int
	procs   []*process
	targets []string
	admins  []string // of the nodes that have one
	dir     string
	tls     protection
	claim   net.Listener // see reserve
}

// signal sends sig to all processes of the system.
func (s *system) signal(sig os.Signal) {
	for _, p := range s.procs {
		_ = p.cmd.Process.Signal(sig) // one that ended is found by alive
	}
}

// wake has a stopped system go on, and waits until it is what it was before, at least d: its nodes were away for
// each other, too, and refuse writes for a while, not knowing how long these have waited.
func (s *system) wake(ctx context.Context, d time.Duration) error {
	s.signal(sigContinue)
	begun := time.Now()
	for n, p := range s.procs {
		if n < len(s.admins) {
			if err := p.await(ctx, 30*time.Second, func() bool { return answers(ctx, "http://"+s.admins[n]+"/readyz") }); err != nil {
				return err
			}
		}
	}
	for n, p := range s.procs {
		writable := func() bool { return stores(s.targets[n]) }
		if s.name == etcdName {
			writable = func() bool { return etcdStores(ctx, s.targets[n]) }
		}
		if err := p.await(ctx, 30*time.Second, writable); err != nil {
			return err
		}
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d - time.Since(begun)):
		return s.alive()
	}
}

// stores reports whether the server at addr takes a write.
func stores(addr string) bool {
	nc, err := dialTarget(context.Background(), addr)
	if err != nil {
		return false
	}
	defer nc.Close()
	_ = nc.SetDeadline(time.Now().Add(grace))
	const reply = "STORED\r\n"
	got := make([]byte, len(reply))
	_, err = io.WriteString(nc, "set "+keyPrefix+"awake 0 0 1\r\n1\r\n")
	if err == nil {
		_, err = io.ReadFull(nc, got)
	}
	return err == nil && string(got) == reply
}

// systemNames lists what compare measures if it is not told, in the order of a round.
func systemNames() []string {
	return []string{memcachedName, "kai-1-always", "kai-1-interval", "kai-3-always", "kai-3-interval"}
}

// untraced ends the name of a Kai that keeps no requests, and starts no SDK: what telemetry costs is the difference.
const untraced = "-untraced"

// earlier ends the name of a Kai of another build, for instance the one before a change.
const earlier = "-earlier"

// floor ends the name of what stands in for a Kai, with its messages and syncs and nothing else: node/cmd/kaifloor.
const floor = "-floor"

// plain is the name without what is special about the system.
func plain(name string) string {
	if kai, ok := strings.CutSuffix(name, floor); ok {
		return kai
	}
	if base := withoutTLS(name); base != name {
		return base
	}
	return strings.TrimSuffix(strings.TrimSuffix(name, untraced), earlier)
}

// known reports whether there is a system of that name.
func known(name string) bool {
	return name == etcdName || withoutTLS(name) == memcachedName ||
		slices.Contains(systemNames(), plain(name)) && plain(name) != memcachedName
}

// launch starts a system, with its data and logs in a directory of its own under dir, and waits
// until it serves. Close it also after an error.
func launch(ctx context.Context, name, binary, dir string) (*system, error) {
	s := &system{name: name, nodes: 1}
	var err error
	if s.dir, err = os.MkdirTemp(dir, "kaibench-"+name+"-"); err != nil {
		return s, err
	}
	if s.tls, err = s.protect(); err != nil {
		return s, err
	}
	if withoutTLS(name) == memcachedName {
		return s, s.memcached(ctx)
	}
	if name == etcdName {
		return s, s.etcd(ctx, binary)
	}
	if strings.HasPrefix(name, "kai-3") {
		s.nodes = 3
	}
	return s, s.kai(ctx, binary, plain(name)[strings.LastIndexByte(plain(name), '-')+1:])
}

// close stops the system and removes its files. It may be called on nil.
func (s *system) close() {
	if s == nil {
		return
	}
	for _, p := range s.procs {
		p.stop()
	}
	if s.claim != nil {
		s.claim.Close()
	}
	if s.dir != "" {
		os.RemoveAll(s.dir)
	}
}

// cpu is the processor time of all its processes so far.
func (s *system) cpu() (sum time.Duration) {
	for _, p := range s.procs {
		sum += p.cpu()
	}
	return sum
}

// alive reports a process that ended before its time.
func (s *system) alive() error {
	for _, p := range s.procs {
		select {
		case <-p.done:
			return fmt.Errorf("%s ended (%v):\n%s", p.name, p.err, tail(p.log))
		default:
		}
	}
	return nil
}

func (s *system) run(name string, cmd *exec.Cmd) (*process, error) {
	p, err := start(name, s.dir, cmd)
	if err == nil {
		s.procs = append(s.procs, p)
	}
	return p, err
}

func (s *system) memcached(ctx context.Context) error {
	ports, err := s.reserve(1)
	if err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(ports[0])
	args := []string{"-l", host, "-p", port, "-U", "0", "-t", "2", "-m", "1024", "-c", "4096"}
	if os.Getuid() == 0 {
		args = append(args, "-u", "root") // it refuses to run as root without being told
	}
	p, err := s.run(memcachedName, exec.Command("memcached", append(args, s.tls.memcachedArgs...)...))
	if err != nil {
		return err
	}
	s.targets = []string{s.tls.scheme + ports[0]}
	return p.await(ctx, 10*time.Second, func() bool {
		nc, err := net.Dial("tcp", ports[0])
		if err == nil {
			nc.Close()
		}
		return err == nil
	})
}

// kai starts s.nodes nodes; each gets four ports: clients, peers, gossip, admin.
func (s *system) kai(ctx context.Context, binary, durability string) error {
	ports, err := s.reserve(4 * s.nodes)
	if err != nil {
		return err
	}
	var seeds []string
	for n := range s.nodes {
		seeds = append(seeds, ports[4*n+2])
	}
	for n := range s.nodes {
		own := ports[4*n : 4*n+4]
		name := fmt.Sprintf("%s-%c", s.name, 'a'+n)
		cmd := exec.Command(binary, "node")
		cmd.Env = append(withoutKai(os.Environ()),
			"KAI_LISTEN="+own[0], "KAI_PEER_LISTEN="+own[1], "KAI_GOSSIP_LISTEN="+own[2], "KAI_ADMIN_LISTEN="+own[3],
			"KAI_DATA_DIR="+filepath.Join(s.dir, name), "KAI_CLUSTER="+s.name, "KAI_DURABILITY="+durability,
			"KAI_QUORUM=3:2:2", fmt.Sprintf("KAI_BOOTSTRAP_EXPECT=%d", s.nodes))
		cmd.Env = append(cmd.Env, s.tls.kaiEnv...)
		if strings.HasSuffix(s.name, untraced) {
			cmd.Env = append(cmd.Env, "KAI_TRACE_SLOW=0", "OTEL_SDK_DISABLED=true")
		}
		if s.nodes > 1 {
			cmd.Env = append(cmd.Env, "KAI_DISCOVERY=static:"+strings.Join(seeds, ","))
		}
		if _, err := s.run(name, cmd); err != nil {
			return err
		}
		s.targets, s.admins = append(s.targets, s.tls.scheme+own[0]), append(s.admins, own[3])
	}
	for n, p := range s.procs {
		url := "http://" + s.admins[n] + "/readyz"
		if err := p.await(ctx, 30*time.Second, func() bool { return answers(ctx, url) }); err != nil {
			return err
		}
	}
	return nil
}

// withoutKai drops KAI_ settings of the caller's environment: the load decides, not the shell.
func withoutKai(env []string) (kept []string) {
	for _, e := range env {
		if !strings.HasPrefix(e, "KAI_") {
			kept = append(kept, e)
		}
	}
	return kept
}

// answers reports whether a GET of url is answered with 200.
func answers(ctx context.Context, url string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return false
	}
	res.Body.Close()
	return res.StatusCode == http.StatusOK
}

// missing says why a system cannot be started on this machine; empty means that it can.
func missing(name, binary string) string {
	if withoutTLS(name) == memcachedName {
		if _, err := exec.LookPath("memcached"); err != nil {
			return "memcached is not installed, so ratios to it are omitted (apt-get install memcached)"
		}
		return ""
	}
	switch _, err := exec.LookPath(binary); {
	case err == nil:
		return ""
	case name == etcdName:
		return binary + " was not found; install it (apt-get install etcd-server) or set -etcd"
	case strings.HasSuffix(name, floor):
		return binary + " was not found; run make floor or set -floor"
	case strings.Contains(name, earlier):
		return binary + " was not found; run make bench-released or set -earlier"
	}
	return binary + " was not found; run make build or set -kai"
}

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
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// memcachedName is the system all ratios refer to.
const memcachedName = "memcached"

// system is one thing under test: memcached, etcd, Redis, Valkey, Kvrocks, or Kai with one or three nodes.
type system struct {
	name    string
	procs   []*process
	watched atomic.Pointer[[]*process] // procs, for other goroutines
	targets []string
	admins  []string // of the nodes that have one
	dir     string
	keep    bool     // close leaves dir in place
	env     []string // settings of a Kai that override the others
	tls     protection
	claim   net.Listener // see reserve

	roundTrip time.Duration // added between its nodes, by proxy
	proxy     *process
	counts    string // the address at which proxy reports its packTraffic, if it does

	zones    []zone // one for each node, or none if the system runs on loopback
	zonePort int    // the first of its ports in the zones
}

// signal sends sig to all processes of the system.
func (s *system) signal(sig os.Signal) {
	for _, p := range s.procs {
		_ = p.cmd.Process.Signal(sig) // one that ended is found by alive
	}
}

// await waits up to limit for each process in turn, until ready accepts that process's entry in addrs.
func (s *system) await(ctx context.Context, limit time.Duration, addrs []string, ready probe) error {
	for n, addr := range addrs {
		if err := s.procs[n].await(ctx, limit, func() bool { return ready(ctx, addr) }); err != nil {
			return err
		}
	}
	return nil
}

// probe tests the server at addr once.
type probe func(ctx context.Context, addr string) bool

// wake resumes a paused system, and waits for at least d and until every node accepts writes. Nodes refuse writes for
// a while after a pause, because they have lost contact and cannot tell how long a write has waited.
func (s *system) wake(ctx context.Context, d time.Duration) error {
	s.signal(sigContinue)
	begun := time.Now()
	if err := s.await(ctx, 30*time.Second, s.admins, isReady); err != nil {
		return err
	}
	writable := stores
	if isEtcd(s.name) {
		writable = etcdStores
	} else if isRedis(s.name) {
		writable = redisStores
	}
	if err := s.await(ctx, 30*time.Second, s.targets, writable); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d - time.Since(begun)):
		return s.alive()
	}
}

// stores reports whether the server at addr takes a write.
func stores(ctx context.Context, addr string) bool {
	nc, err := dialTarget(ctx, addr)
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

// nearest ends the name of a Kai with KAI_READS=nearest.
const nearest = "-nearest"

// backedUp ends the name of a Kai with continuous backup to a directory.
const backedUp = "-backup"

// earlier ends the name of a Kai of another build, for instance the one before a change.
const earlier = "-earlier"

// plain is the name without what is special about the system.
func plain(name string) string {
	if kai, ok := strings.CutSuffix(name, nearest+earlier); ok {
		return kai
	}
	for _, suffix := range []string{nearest, backedUp} {
		if kai, ok := strings.CutSuffix(name, suffix); ok {
			return kai
		}
	}
	if base := withoutTLS(name); base != name {
		return base
	}
	return strings.TrimSuffix(strings.TrimSuffix(name, untraced), earlier)
}

// known reports whether there is a system of that name.
func known(name string) bool {
	return isEtcd(name) || isRedis(name) || withoutTLS(name) == memcachedName ||
		slices.Contains(systemNames(), plain(name)) && plain(name) != memcachedName
}

// launch starts a system, with its data and logs in a directory of its own under dir, and waits
// until it serves. Close it also after an error.
func (s *system) launch(ctx context.Context, binary, dir string) (err error) {
	if s.dir, err = os.MkdirTemp(dir, "kaibench-"+s.name+"-"); err != nil {
		return err
	}
	if s.tls, err = s.protect(); err != nil {
		return err
	}
	if withoutTLS(s.name) == memcachedName {
		return s.memcached(ctx)
	}
	if isEtcd(s.name) {
		return s.etcd(ctx, binary)
	}
	if isRedis(s.name) || isRival(s.name) {
		return s.redis(ctx, binary)
	}
	return s.kai(ctx, binary)
}

// close kills the system's processes, even paused ones, and removes its files.
func (s *system) close() {
	for _, p := range s.procs {
		p.kill()
	}
	if s.proxy != nil {
		s.proxy.kill()
	}
	if s.claim != nil {
		s.claim.Close()
	}
	if s.dir != "" && !s.keep {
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
	if err := s.run(memcachedName, exec.Command("memcached", append(args, s.tls.memcachedArgs...)...)); err != nil {
		return err
	}
	s.targets = []string{s.tls.scheme + ports[0]}
	return s.procs[0].await(ctx, 10*time.Second, func() bool {
		nc, err := net.Dial("tcp", ports[0])
		if err == nil {
			nc.Close()
		}
		return err == nil
	})
}

// kai starts the nodes that the system's name describes: kai-NODES-DURABILITY, and perhaps a suffix.
func (s *system) kai(ctx context.Context, binary string) error {
	parts := strings.Split(s.name, "-")
	nodes, _ := strconv.Atoi(parts[1]) // known has accepted the name
	ports, err := s.reserve(nodePorts * nodes)
	if err != nil {
		return err
	}
	var peers []string
	for own := range slices.Chunk(ports, nodePorts) {
		peers = append(peers, own[1])
	}
	if err := s.delayPeers(ctx, peers); err != nil {
		return err
	}
	env := append(bootstrapEnv(ports, nodes), "KAI_CLUSTER="+s.name, "KAI_DURABILITY="+parts[2], "KAI_QUORUM=3:2:2")
	env = append(env, s.tls.kaiEnv...)
	if s.zones != nil {
		deployed, err := s.deployedEnv()
		if err != nil {
			return err
		}
		env = append(env, deployed...)
	}
	if strings.HasSuffix(s.name, untraced) {
		env = append(env, "KAI_TRACE_SLOW=0", "OTEL_SDK_DISABLED=true")
	}
	if strings.HasSuffix(strings.TrimSuffix(s.name, earlier), nearest) {
		env = append(env, "KAI_READS=nearest")
	}
	withBackup := strings.HasSuffix(s.name, backedUp)
	if withBackup {
		bucket := filepath.Join(s.dir, "bucket")
		if err := os.Mkdir(bucket, 0o700); err != nil {
			return err
		}
		env = slices.Concat(env, continuousBackup, []string{"KAI_BACKUP_URL=file://" + bucket})
	}
	env = append(env, s.env...)
	for n := range nodes {
		if err := s.runNode(fmt.Sprintf("%s-%c", s.name, 'a'+n), exec.Command(binary, "node"), ports, env); err != nil {
			return err
		}
	}
	if err := s.await(ctx, 30*time.Second, s.admins, isReady); err != nil || !withBackup {
		return err
	}
	return s.awaitSnapshot(ctx) // the log begins only after it
}

// nodePorts is the number of a Kai node's addresses: for clients, peers, gossip and admin, in that order.
const nodePorts = 4

// bootstrapEnv returns the settings with which the first nodes of ports find each other and bootstrap a cluster.
func bootstrapEnv(ports []string, nodes int) []string {
	env := []string{fmt.Sprint("KAI_BOOTSTRAP_EXPECT=", nodes)}
	if nodes == 1 {
		return env
	}
	var seeds []string
	for n := range nodes {
		seeds = append(seeds, ports[nodePorts*n+2])
	}
	return append(env, "KAI_DISCOVERY=static:"+strings.Join(seeds, ","))
}

// runNode starts the system's next Kai node on its share of ports, without waiting for it. env overrides its settings.
func (s *system) runNode(name string, cmd *exec.Cmd, ports, env []string) error {
	n := len(s.procs)
	own := ports[nodePorts*n:]
	peer := s.peerListen(own[1])
	host, _, _ := net.SplitHostPort(own[1])
	cmd.Env = slices.Concat(baseEnv(), []string{
		"KAI_LISTEN=" + own[0], "KAI_PEER_LISTEN=" + peer, "KAI_GOSSIP_LISTEN=" + own[2], "KAI_ADVERTISE=" + host,
		"KAI_ADMIN_LISTEN=" + own[3], "KAI_DATA_DIR=" + s.dataDir(n, name),
	}, env)
	if s.zones != nil {
		cmd.Env = append(cmd.Env, fmt.Sprint("KAI_ZONE=zone-", n))
		if !slices.ContainsFunc(env, func(s string) bool { return strings.HasPrefix(s, "KAI_CLUSTER_SECRET=") }) {
			// Zones are beyond loopback. Unlike off, this mode gives plaintext links in earlier builds too.
			cmd.Env = append(cmd.Env, "KAI_CLUSTER_TLS_MODE=accept",
				"KAI_CLUSTER_SECRET=q83vEjRWeJCrze8SNFZ4kRI0VniQq83vAQIEBwsQFh0=")
		}
	}
	if err := s.run(name, cmd); err != nil {
		return err
	}
	s.targets = append(s.targets, s.tls.scheme+s.from(n, own[0]))
	s.admins = append(s.admins, s.from(n, own[3]))
	return nil
}

// baseEnv is this process's environment without KAI_ settings, which would change what is measured.
func baseEnv() []string {
	return slices.DeleteFunc(os.Environ(), func(e string) bool { return strings.HasPrefix(e, "KAI_") })
}

// isReady reports whether /readyz of an admin port returns 200.
func isReady(ctx context.Context, admin string) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	res, err := adminGet(ctx, admin, "/readyz")
	if err != nil {
		return false
	}
	res.Body.Close()
	return res.StatusCode == http.StatusOK
}

// adminGet requests a path from an admin port, which may be in a zone.
func adminGet(ctx context.Context, admin, path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addressOf(admin)+path, nil)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) { return dialTarget(ctx, admin) }
	return (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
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
	case isEtcd(name):
		return binary + " was not found; install it (apt-get install etcd-server) or set -etcd"
	case isRedis(name):
		return binary + " was not found; install it (apt-get install redis-server) or set -redis"
	case isRival(name):
		return binary + " was not found; run make bench PRESET=sessions, which installs it, or set -rivals"
	case strings.Contains(name, earlier):
		return binary + " was not found; run make bench PRESET=released or set -earlier"
	}
	return binary + " was not found; run make build or set -kai"
}

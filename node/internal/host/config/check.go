package config

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"kai/discovery"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/upgrade"
	"kai/node/internal/frontend/users"
	"kai/node/internal/host/datadir"
	"kai/node/internal/replication/replicas"
)

// ValueLimit is the upper bound of KAI_MAX_VALUE_BYTES, and thus the largest value that a replica must accept.
const ValueLimit = 64 << 20

var (
	backupKeySizes = []int{32}
	gossipKeySizes = []int{16, 24, 32}
)

// check validates the parsed values, singly and in combination.
func (l *loader) check(c *Config) {
	l.checkRanges(c)
	l.checkListeners(c)
	l.checkClusterTLS(c)
	l.checkAdmin(c)
	l.checkClients(c)
	l.checkIdleStop(c)
	if c.Advertise != "" && !isHost(c.Advertise) {
		l.reject("KAI_ADVERTISE", "is not a host that other nodes can connect to")
	}
	for variable, name := range map[string]string{"KAI_CLUSTER": c.Cluster, "KAI_ZONE": c.Zone} {
		if !ring.ValidName(name) {
			l.reject(variable, "is not a valid name")
		}
	}
	if _, err := discovery.Parse(c.Discovery); err != nil {
		l.reject("KAI_DISCOVERY", err.Error())
	}
	if c.BootstrapExpect > 1 && c.Discovery == "" {
		l.rejectWith("KAI_BOOTSTRAP_EXPECT", "a node that knows no peers would wait for them forever",
			"set KAI_DISCOVERY so that the nodes find each other, or use 1")
	}
	l.checkQuorum(c.Quorum)
	if p := c.Partitions; p < 1 || p > ring.MaxPartitions || p&(p-1) != 0 {
		l.reject("KAI_PARTITIONS", "is not a power of two in the allowed range")
	}
	if err := CheckBucketURL(c.BackupURL); err != nil {
		l.reject("KAI_BACKUP_URL", err.Error())
	}
	if c.Hibernate && c.BackupURL == "" {
		l.rejectWith("KAI_HIBERNATE", "needs a bucket", "set KAI_BACKUP_URL, or unset KAI_HIBERNATE")
	}
	if c.MaxExpiry > 0 && !c.Expiration {
		l.rejectWith("KAI_MAX_EXPIRY", "needs expiry times", "set KAI_EXPIRATION=true on all nodes, or unset it")
	}
	if c.AutoRecover > 0 && c.BackupContinuous == 0 {
		l.rejectWith("KAI_AUTO_RECOVER", "needs continuous backup",
			"set KAI_BACKUP_URL and leave KAI_BACKUP_CONTINUOUS and KAI_BACKUP_INTERVAL above 0, "+
				"or unset KAI_AUTO_RECOVER")
	}
	if c.BackupContinuous > 0 && (c.BackupURL == "" || c.BackupInterval == 0) {
		l.rejectWith("KAI_BACKUP_CONTINUOUS", "needs scheduled snapshots",
			"set KAI_BACKUP_URL and a KAI_BACKUP_INTERVAL above 0, or unset KAI_BACKUP_CONTINUOUS")
	}
	if c.BackupAllowUnauthenticated && c.BackupRequireSigned {
		l.rejectWith("KAI_BACKUP_REQUIRE_SIGNED", "contradicts KAI_BACKUP_ALLOW_UNAUTHENTICATED", "set only one of them")
	}
	if len(c.BackupKey.raw)+len(c.BackupKey.others) > 0 || c.BackupKeyFile != "" && l.values["KAI_BACKUP_KEY"] != "" {
		for _, raw := range append([][]byte{c.BackupKey.raw}, c.BackupKey.others...) {
			l.checkKey("KAI_BACKUP_KEY", Secret{raw: raw}, backupKeySizes)
		}
	}
	for _, key := range c.GossipKey {
		l.checkKey("KAI_GOSSIP_KEY", key, gossipKeySizes)
	}
	l.warnIfUnitMissing("KAI_CACHE_BYTES", c.CacheBytes, 1<<20-1)
	l.warnIfUnitMissing("KAI_MAX_VALUE_BYTES", c.MaxValueBytes, ValueLimit>>20)
}

// checkQuorum also warns of a quorum that has several replicas and still cannot lose one. A read needs the larger of R
// and W, so a small R does not keep reads going.
func (l *loader) checkQuorum(q ring.Quorum) {
	if err := q.Check(); err != nil {
		l.reject("KAI_QUORUM", err.Error())
		return
	}
	if q.N == 1 || replicas.ReadWrite.Size(q, q.N) < q.N {
		return
	}
	n := max(q.N, 3)
	tolerant := ring.Quorum{N: n, R: n/2 + 1, W: n/2 + 1}
	l.warn("KAI_QUORUM",
		fmt.Sprintf("needs all %d replicas, so one failed node stops both reads and writes of its partitions", q.N),
		fmt.Sprintf("use %s for a new cluster; the quorum of an existing one is fixed", tolerant))
}

func (l *loader) checkIdleStop(c *Config) {
	switch {
	case c.IdleStop <= 0:
	case c.BootstrapExpect > 1 || c.Discovery != "":
		l.rejectWith("KAI_IDLE_STOP", "works only for a cluster of one node, because a connection starts one node "+
			"and a larger cluster needs a quorum", "unset it, or unset KAI_BOOTSTRAP_EXPECT and KAI_DISCOVERY")
	case c.ShutdownDelay > 0:
		l.rejectWith("KAI_IDLE_STOP", "would make new clients wait for KAI_SHUTDOWN_DELAY", "unset one of the two")
	}
}

func (l *loader) checkRanges(c *Config) {
	const year = 365 * day
	between(l, "KAI_BOOTSTRAP_EXPECT", c.BootstrapExpect, 1, 256)
	between(l, "KAI_VNODES", c.VNodes, 1, 4096)
	if hold := c.HoldClusterVersion; hold > 0 && hold < int(upgrade.Oldest) {
		l.rejectWith("KAI_HOLD_CLUSTER_VERSION",
			fmt.Sprintf("is below %d, the lowest cluster version of this build", upgrade.Oldest),
			"remove the setting; the cluster then rises, and can no longer go back to a release before 0.7.0")
	} else {
		between(l, "KAI_HOLD_CLUSTER_VERSION", hold, 0, 255)
	}
	between(l, "KAI_MOVES", c.Moves, 1, 1000)
	between(l, "KAI_MAX_CONNECTIONS", c.MaxConnections, 1, 1_000_000)
	between(l, "KAI_MAX_VALUE_BYTES", c.MaxValueBytes, 1, ValueLimit)
	zeroOrBetween(l, "KAI_MEMORY_LIMIT", c.MemoryLimit, 128<<20, 16<<40)
	between(l, "KAI_CACHE_BYTES", c.CacheBytes, 0, 1<<40)
	between(l, "KAI_TRANSFER_RATE", c.TransferRate, 1<<20, 1<<40)
	zeroOrBetween(l, "KAI_LATENCY_BUDGET", c.LatencyBudget, 100*time.Microsecond, time.Minute)
	between(l, "KAI_REQUEST_TIMEOUT", c.RequestTimeout, 10*time.Millisecond, time.Minute)
	between(l, "KAI_REPLACE_AFTER", c.ReplaceAfter, time.Second, day)
	between(l, "KAI_PURGE_AFTER", c.PurgeAfter, 0, year)
	between(l, "KAI_DRAIN_TIMEOUT", c.DrainTimeout, 0, day)
	between(l, "KAI_SHUTDOWN_DELAY", c.ShutdownDelay, 0, time.Hour)
	between(l, "KAI_TRACE_RATIO", c.TraceRatio, 0, 1)
	between(l, "KAI_BACKUP_KEEP", c.BackupKeep, 1, 100_000)
	between(l, "KAI_BACKUP_KEEP_HOURLY", c.BackupKeepHourly, 0, 100_000)
	between(l, "KAI_BACKUP_KEEP_DAILY", c.BackupKeepDaily, 0, 100_000)
	between(l, "KAI_BACKUP_KEEP_WEEKLY", c.BackupKeepWeekly, 0, 100_000)
	zeroOrBetween(l, "KAI_TRACE_SLOW", c.TraceSlow, 100*time.Microsecond, time.Minute)
	zeroOrBetween(l, "KAI_BACKUP_INTERVAL", c.BackupInterval, time.Minute, year)
	zeroOrBetween(l, "KAI_BACKUP_CONTINUOUS", c.BackupContinuous, 100*time.Millisecond, 5*time.Minute)
	zeroOrBetween(l, "KAI_IDLE_STOP", c.IdleStop, time.Second, year)
	zeroOrBetween(l, "KAI_MAX_EXPIRY", c.MaxExpiry, time.Second, users.LongestExpiry)
	zeroOrBetween(l, "KAI_AUTO_RECOVER", c.AutoRecover, time.Second, year)
	zeroOrBetween(l, "KAI_BACKUP_SCRUB_PERIOD", c.BackupScrubPeriod, time.Hour, year)
	zeroOrBetween(l, "KAI_BACKUP_UPLOAD_RATE", c.BackupUploadRate, 64<<10, 1<<40)
	zeroOrBetween(l, "KAI_BACKUP_DOWNLOAD_RATE", c.BackupDownloadRate, 64<<10, 1<<40)
}

func between[T cmp.Ordered](l *loader, variable string, value, low, high T) {
	if cmp.Less(value, low) || value > high { // cmp.Less also catches NaN
		l.reject(variable, "is out of range")
	}
}

func zeroOrBetween[T ~int64](l *loader, variable string, value, low, high T) {
	if value != 0 {
		between(l, variable, value, low, high)
	}
}

// warnIfUnitMissing flags a small bare number: memcached's -m counts megabytes.
func (l *loader) warnIfUnitMissing(variable string, size, suspicious Bytes) {
	if size > 0 && size <= suspicious && strings.Trim(l.values[variable], digits+",_") == "" {
		l.warn(variable, fmt.Sprintf("has no unit, so it means %d bytes", size),
			fmt.Sprintf("use %[1]dMiB for megabytes, or %[1]dB to confirm", size))
	}
}

func (l *loader) checkKey(variable string, key Secret, sizes []int) {
	if slices.Contains(sizes, len(key.raw)) {
		return
	}
	problem := fmt.Sprintf("holds %d bytes", len(key.raw))
	if _, err := hex.DecodeString(l.values[variable]); err == nil {
		problem += " as base64, and appears to be hexadecimal"
	}
	l.reject(variable, problem)
}

// checkListeners rejects port collisions, and peer and gossip listeners that no single advertised host can reach.
func (l *loader) checkListeners(c *Config) {
	type listener struct {
		variable string
		ListenAddr
	}
	peer, gossip := listener{"KAI_PEER_LISTEN", c.PeerListen}, listener{"KAI_GOSSIP_LISTEN", c.GossipListen}
	all := []listener{{"KAI_LISTEN", c.Listen}, peer, gossip, {"KAI_ADMIN_LISTEN", c.AdminListen}}
	for i, one := range all {
		if i > 0 && one.socket != "" {
			l.reject(one.variable, "only KAI_LISTEN takes a Unix socket")
		}
		for _, earlier := range all[:i] {
			if collide(one.ListenAddr, earlier.ListenAddr) {
				l.rejectWith(one.variable, fmt.Sprintf("the port is taken by %s=%s", earlier.variable, earlier),
					"give each listener its own port")
			}
		}
	}
	if c.Advertise != "" {
		return
	}
	if isSpecific(peer.IP()) && isSpecific(gossip.IP()) && peer.IP() != gossip.IP() {
		l.rejectWith("KAI_ADVERTISE",
			fmt.Sprintf("KAI_PEER_LISTEN and KAI_GOSSIP_LISTEN are on different hosts (%s, %s)", peer.IP(), gossip.IP()),
			"set it to the host at which other nodes reach both")
	}
	for local, open := range map[listener]listener{peer: gossip, gossip: peer} {
		// Earlier builds allowed this combination, so an existing node keeps starting with it.
		if local.IP().IsLoopback() && open.IP().IsUnspecified() && !datadir.HoldsNode(c.DataDir) {
			l.rejectWith(local.variable, fmt.Sprintf("is on loopback, but %s=%s is open to other nodes", open.variable, open),
				fmt.Sprintf("use :%d, or put both on loopback", local.Port()))
		}
	}
}

func collide(a, b ListenAddr) bool {
	return a.Port() == b.Port() && a.addr.IsValid() && b.addr.IsValid() &&
		(a.IP() == b.IP() || a.IP().IsUnspecified() || b.IP().IsUnspecified())
}

func isSpecific(ip netip.Addr) bool { return ip.IsValid() && !ip.IsUnspecified() }

// isHost reports whether s is an IP address that others can dial, or looks like a host name.
func isHost(s string) bool {
	if ip, err := netip.ParseAddr(s); err == nil {
		return !ip.IsUnspecified()
	}
	return len(s) <= 253 && isHostName(s)
}

func isHostName(s string) bool {
	for label := range strings.SplitSeq(strings.TrimSuffix(s, "."), ".") {
		if label == "" || len(label) > 63 || !ring.ValidName(label) {
			return false
		}
	}
	return true
}

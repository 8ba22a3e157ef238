package fleet

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// Plan is everything that a seed decides in advance.
type Plan struct {
	Seed uint64
	// Size is the group's size at the start. Replicas is N of a majority quorum.
	Size, Replicas int
	// These are the settings of the same names.
	Partitions                                            int
	Hibernate                                             bool
	ReplaceAfter, DrainTimeout, ShutdownDelay, PurgeAfter time.Duration
	BackupInterval, BackupContinuous                      time.Duration
	AutoRecover, IdleStop                                 time.Duration
	// Cloud makes discovery that of a cloud, which knows all running machines.
	Cloud bool
	// Skew bounds the difference between the machines' clocks.
	Skew time.Duration
	// WrongClock adds to each storm a machine whose clock is hours off.
	WrongClock bool
	// Flushes makes clients send flush_all now and then.
	Flushes bool
	// Quiet starts no clients, so that a story knows every write.
	Quiet bool
	// LoadTime, unless zero, makes nodes serve while they load a snapshot, and bounds the time for one partition.
	LoadTime time.Duration
	// Copies gives those nodes a file for a local copy of the snapshot. CopyFaults is the percentage of its reads that
	// fail or return a wrong bit.
	Copies     bool
	CopyFaults int
	// Cached gives the stores a record cache. Replicas need one to agree on a key of the snapshot without reading it.
	Cached bool
	// BucketLatency is the time that a request to the bucket takes. Zero means 20 to 60 ms.
	BucketLatency time.Duration
	// Pace is the mean pause between a client's commands, and between two health checks.
	Pace     time.Duration
	Episodes []Episode
	// Tune is member.Options.Tune. It also receives the options of the store and of membership, and the bucket.
	Tune func(options any)
}

// Episode is one thing that happens to the group.
type Episode struct {
	Name string
	// Stormy adds temporary faults of links, disks, machines and the bucket.
	Stormy bool
}

func (e Episode) String() string {
	if e.Stormy {
		return e.Name + " in a storm"
	}
	return e.Name
}

// NewPlan draws a plan.
func NewPlan(seed uint64) Plan {
	d := newDice(seed, 0)
	p := Plan{
		Seed: seed, Size: pick(d, 3, 3, 3, 3, 4, 5), Replicas: 3, Partitions: pick(d, 4, 8, 16),
		Hibernate:    d.chance(85),
		ReplaceAfter: pick(d, 30*time.Second, 30*time.Second, 2*time.Minute),
		DrainTimeout: pick(d, time.Minute, 2*time.Minute), ShutdownDelay: pick(d, 0, 0, 15*time.Second),
		PurgeAfter: 30 * time.Second, BackupInterval: pick(d, time.Minute, time.Minute, time.Hour),
		BackupContinuous: pick(d, 0, 5*time.Second, 5*time.Second),
		Skew:             pick(d, 0, 100*time.Millisecond, 4*time.Second),
		Flushes:          d.chance(30), Pace: time.Second,
	}
	if p.Size == 5 && d.chance(30) {
		p.Replicas = 5
	}
	var names []string
	for _, name := range slices.Sorted(maps.Keys(episodes)) {
		names = append(names, slices.Repeat([]string{name}, episodes[name].weight)...)
	}
	for range 2 + d.IntN(2) {
		p.Episodes = append(p.Episodes, Episode{pick(d, names...), d.chance(50)})
	}
	p.LoadTime = pick(newDice(seed, 99), 0, time.Millisecond, 2*time.Second, 10*time.Second)
	copies := newDice(seed, 98)
	p.Copies, p.CopyFaults, p.Cached = copies.chance(75), pick(copies, 0, 0, 10), copies.chance(50)
	return p
}

// environment returns the settings of the machine at ip.
func (p Plan) environment(ip, zone string) map[string]string {
	env := map[string]any{
		"KAI_LISTEN": at(ip, clientPort), "KAI_PEER_LISTEN": at(ip, peerPort), "KAI_GOSSIP_LISTEN": at(ip, gossipPort),
		"KAI_ADMIN_LISTEN": at(ip, adminPort), "KAI_ADVERTISE": ip, "KAI_ZONE": zone,
		"KAI_DISCOVERY": at(ip, gossipPort), // the group answers in its place
		"KAI_CLUSTER":   clusterName, "KAI_BOOTSTRAP_EXPECT": p.Replicas,
		"KAI_PARTITIONS": p.Partitions, "KAI_VNODES": 16,
		"KAI_QUORUM":     fmt.Sprintf("%d:%d:%[2]d", p.Replicas, majority(p.Replicas)),
		"KAI_EXPIRATION": true, "KAI_FLUSH_ALL": true, "KAI_MAX_VALUE_BYTES": 4096,
		"KAI_HIBERNATE": p.Hibernate, "KAI_REPLACE_AFTER": p.ReplaceAfter, "KAI_PURGE_AFTER": p.PurgeAfter,
		"KAI_DRAIN_TIMEOUT": p.DrainTimeout, "KAI_SHUTDOWN_DELAY": p.ShutdownDelay,
		"KAI_BACKUP_URL": "s3://fleet", "KAI_BACKUP_INTERVAL": p.BackupInterval,
		"KAI_BACKUP_CONTINUOUS": p.BackupContinuous, "KAI_AUTO_RECOVER": p.AutoRecover,
	}
	if p.IdleStop > 0 {
		env["KAI_IDLE_STOP"] = p.IdleStop
		delete(env, "KAI_DISCOVERY")
	}
	text := map[string]string{}
	for name, value := range env {
		text[name] = fmt.Sprint(value)
	}
	return text
}

const (
	clusterName = "fleet"

	clientPort, peerPort, gossipPort, adminPort = 11211, 11212, 11213, 11214
)

func at(ip any, port int) string { return fmt.Sprintf("%v:%d", ip, port) }

func majority(replicas int) int { return replicas/2 + 1 }

package console

import "time"

// Status is a node's picture of itself and its cluster: what /api/status answers, and what `kai
// status` prints. Fields are added, never renamed.
type Status struct {
	// NodeID is the node that answers; Nodes says more of it.
	NodeID  string    `json:"node_id"`
	Version string    `json:"version"`
	Started time.Time `json:"started"`
	// Now is the time that most nodes' clocks show. ClusterTime is that of timestamps and backups; it is present only
	// while a step of the clocks has left the two more than ten seconds apart.
	Now         time.Time `json:"now"`
	ClusterTime time.Time `json:"cluster_time,omitzero"`
	// Ready and Reasons are as in /readyz; the server fills them.
	Ready     bool      `json:"ready"`
	Reasons   []string  `json:"reasons,omitempty"`
	Lifecycle Lifecycle `json:"lifecycle,omitzero"`
	// Draining: the node hands over all it holds.
	Draining bool    `json:"draining,omitempty"`
	Cluster  Cluster `json:"cluster"`
	// Nodes are all known nodes, sorted by id.
	Nodes []Node `json:"nodes"`
	// UnderReplicated counts the partitions with fewer replicas than N; Reason says why.
	UnderReplicated UnderReplicated `json:"under_replicated"`
	// Lost counts the partitions that have lost their quorum for good: see Recovery.
	Lost int `json:"lost,omitempty"`
	// Recoveries tell of those that had, and were recovered.
	Recoveries Recoveries `json:"recoveries"`
	// Moving counts the partitions on their way to other nodes.
	Moving int `json:"moving"`
	// Transfer says how they get on.
	Transfer Transfer `json:"transfer"`
	Store    Store    `json:"store"`
	// Backup is nil if no snapshots are taken.
	Backup *Backup `json:"backup,omitempty"`
	// Links are the connections to other nodes, sorted by node.
	Links []Link `json:"links,omitempty"`
	// SingleZoneQuorum counts the partitions that would lose their quorum with one zone. It is 0 without zones.
	SingleZoneQuorum int `json:"single_zone_quorum,omitempty"`
	// Refusals lists the causes for which this node has refused client requests since it started.
	Refusals []RefusalCount `json:"refusals,omitempty"`
	// Security says how the node's ports are protected.
	Security *Security `json:"security,omitempty"`
	// ClusterVersion is nil before the cluster is bootstrapped.
	ClusterVersion *ClusterVersion `json:"cluster_version,omitempty"`
	// Loading is nil unless the node serves while it loads the snapshot that its cluster started from.
	Loading *Loading `json:"loading,omitempty"`
}

// Loading is the progress of a node that reads keys from the bucket until their partitions have arrived.
type Loading struct {
	Snapshot         string `json:"snapshot"`
	Partitions       int    `json:"partitions"`
	LoadedPartitions int    `json:"loaded_partitions"`
	// Bytes is 0 until the snapshot's manifest has been read.
	Bytes       int64 `json:"bytes"`
	LoadedBytes int64 `json:"loaded_bytes"`
	// Problem says why the load is stalled, and what to do.
	Problem string `json:"problem,omitempty"`
}

// Lifecycle says what a node is doing, and why.
type Lifecycle struct {
	// State is joining, resuming, serving, draining, stopping, hibernating or sealed.
	State string `json:"state"`
	// Reason is for people, and its wording may change. It is empty for a serving node.
	Reason string `json:"reason,omitempty"`
}

// ClusterVersion says which formats and operations the cluster uses.
type ClusterVersion struct {
	Current int `json:"current"`
	// Supported is the highest version that the answering node's build supports.
	Supported int `json:"supported"`
	// HeldBy lists the nodes whose KAI_HOLD_CLUSTER_VERSION keeps Current from rising.
	HeldBy []string `json:"held_by,omitempty"`
	// WaitingFor lists the nodes that run an earlier release, and the replicas whose release is unknown.
	WaitingFor []string `json:"waiting_for,omitempty"`
}

// RefusalCount is the number of client requests refused for one cause.
type RefusalCount struct {
	Cause string `json:"cause"`
	Count uint64 `json:"count"`
	// Fix tells the operator what to change.
	Fix string `json:"fix"`
}

// Backup says how the snapshots get on.
type Backup struct {
	URL string `json:"url"`
	// Key names the key that snapshots are encrypted with, and tells nothing about it.
	Key string `json:"key,omitempty"`
	// Newest is the cut of the newest complete snapshot that this node knows of.
	Newest *time.Time `json:"newest,omitempty"`
	// Inherited takes the place of Newest until a cluster that started from a snapshot has completed one itself.
	Inherited *Inherited `json:"inherited,omitempty"`
	// ContinuousSeconds is KAI_BACKUP_CONTINUOUS. With it, RecoveryPoint is a time such that the bucket holds every
	// write of the cluster that was acknowledged before it.
	ContinuousSeconds float64    `json:"continuous_seconds,omitempty"`
	RecoveryPoint     *time.Time `json:"recovery_point,omitempty"`
	// PossibleLoss is nil unless an unattended recovery is waiting to be acknowledged.
	PossibleLoss *PossibleLoss `json:"possible_loss,omitempty"`
	// Drill is nil if no restore drill is recorded in the bucket.
	Drill *Drill `json:"drill,omitempty"`
	// Failures counts what went wrong since this node started, LastError is the last of it, empty once something went well.
	Failures  uint64 `json:"failures"`
	LastError string `json:"last_error,omitempty"`
}

// Inherited is the snapshot that a cluster started from.
type Inherited struct {
	Snapshot string    `json:"snapshot"`
	Cut      time.Time `json:"cut"`
}

// PossibleLoss spans the intervals in which unattended recoveries may have lost acknowledged writes.
type PossibleLoss struct {
	Recoveries int       `json:"recoveries"`
	From       time.Time `json:"from"`
	To         time.Time `json:"to"`
}

// Cluster is what all nodes of a cluster agree on since its founding.
type Cluster struct {
	// ID is empty before the founding.
	ID         string `json:"id"`
	Name       string `json:"name"`
	Generation uint32 `json:"generation"`
	// Founding says how far the founding is, in words: "founded", "waiting for 3 nodes, 2 are here".
	Founding   string `json:"founding"`
	Quorum     string `json:"quorum"` // N:R:W
	Partitions int    `json:"partitions"`
	VNodes     int    `json:"vnodes"`
}

// Node is one node of the cluster, as the answering node knows it.
type Node struct {
	ID string `json:"id"`
	// Name is that of the host, pod or instance. It need not be unique.
	Name string `json:"name,omitempty"`
	Slot int    `json:"slot"`
	Zone string `json:"zone"`
	// State is one of those of a RingNode; nodes of earlier builds leave it out.
	State      string `json:"state"`
	Alive      bool   `json:"alive"`
	Draining   bool   `json:"draining,omitempty"`
	Version    string `json:"version"`
	PeerAddr   string `json:"peer_addr"`
	GossipAddr string `json:"gossip_addr"`
	AdminAddr  string `json:"admin_addr"`
	// Boot grows with each start of the node's data directory, and each hour that it runs.
	Boot uint64 `json:"boot"`
	// Partitions counts those the node holds a replica of; Favoured those that favour it as
	// coordinator.
	Partitions int `json:"partitions"`
	Favoured   int `json:"favoured"`
	// Slow is set while the other nodes avoid the node because it is slow. It does not change State.
	Slow bool `json:"slow,omitempty"`
}

// UnderReplicated counts partitions that lack replicas.
type UnderReplicated struct {
	Partitions int    `json:"partitions"`
	Reason     string `json:"reason,omitempty"`
}

// Recoveries are the partitions that were recovered: the highest generation of any, and how many.
type Recoveries struct {
	Generation int `json:"generation"`
	Partitions int `json:"partitions"`
}

// Store is what the answering node keeps.
type Store struct {
	Durability  string `json:"durability"`
	DiskBytes   int64  `json:"disk_bytes"`
	CacheBytes  int64  `json:"cache_bytes"`
	CacheHits   uint64 `json:"cache_hits"`
	CacheMisses uint64 `json:"cache_misses"`
	// Fault is why the node does not vote any more; empty when all is well.
	Fault string `json:"fault,omitempty"`
}

// Link is the answering node's connection to one other node.
type Link struct {
	Node string `json:"node"`
	Addr string `json:"addr"`
	Up   bool   `json:"up"`
	// Detail says what is wrong with a link that is down.
	Detail string `json:"detail,omitempty"`
}

// Setting is one setting in effect; secrets are masked.
type Setting struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	Source  string `json:"source"`
	Default string `json:"default"`
	Meaning string `json:"meaning"`
}

// Readiness is what /readyz answers when JSON is asked for.
type Readiness struct {
	Ready   bool     `json:"ready"`
	Reasons []string `json:"reasons,omitempty"`
}

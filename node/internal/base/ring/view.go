package ring

// Founding is the act that made a cluster: written once, agreed by all founding nodes, kept on
// every node's disk. The first configurations follow from it (see PreferenceLists).
type Founding struct {
	// ClusterID is random; clusters with different ids never merge.
	ClusterID  string `json:"cluster_id"`
	Generation uint32 `json:"generation"`
	// Name is KAI_CLUSTER, for people.
	Name       string `json:"name"`
	Quorum     Quorum `json:"quorum"`
	Partitions int    `json:"partitions"`
	VNodes     int    `json:"vnodes"`
	// Nodes are the founders; a node's index is its slot.
	Nodes []Node `json:"nodes"`
	// Claimed: it counts only if it is registered as the founding of its generation.
	Claimed bool `json:"claimed,omitempty"`
	// Snapshot is what the cluster begins with; empty: with nothing.
	Snapshot string `json:"snapshot,omitempty"`
}

// NodeInfo is what gossip tells of a node.
type NodeInfo struct {
	Node
	// Name is that of the host, pod or instance. It need not be unique.
	Name string
	// PeerAddr, GossipAddr and AdminAddr are host:port, as others reach them.
	PeerAddr   string
	GossipAddr string
	AdminAddr  string
	// ClientAddr is the memcache listener. Its host is empty if it is that of PeerAddr.
	ClientAddr string
	// Version of the build.
	Version string
	// ClusterID the node belongs to; empty before founding.
	ClusterID string
	// Boot counts the starts of the node's data directory.
	Boot uint64
	// Process is a random number of the process: two starts that bear one boot count differ in it. 0: not
	// known.
	Process uint64
	Alive   bool
	// Slot is the node's number in ballots and versions; -1 as long as it has none, or none is known.
	// A node without a slot holds no partition.
	Slot int
	// Weight is how much the node is to hold; 0 as long as none is known.
	Weight Weight
	// Draining: the node hands over what it holds, and is to get nothing.
	Draining bool
	// Full: the node's disk is full, or hangs. It keeps what it holds, and is to get nothing.
	Full bool
	// Hung reports that the node's disk has stopped responding.
	Hung bool
	// Slow reports that the node's peers keep avoiding it.
	Slow bool
	// Left reports that a node that is not alive announced its shutdown.
	Left bool
	// Backup is an opaque tag for the node's backup format and key.
	Backup string
	// MaxClusterVersion is the highest cluster version that the node's build supports, HoldClusterVersion the one at
	// which its operator holds the cluster, and ClusterVersion the one that it uses. Each is 0 if the node states none.
	MaxClusterVersion, HoldClusterVersion, ClusterVersion uint8
}

// View is an immutable picture of the nodes, sorted by id. Serial grows with each new view of this
// process. Dead nodes stay in it (Alive false) as long as gossip or the founding remembers them.
type View struct {
	Serial uint64
	Self   NodeID
	Nodes  []NodeInfo
}

// Find returns the node with that id.
func (v *View) Find(id NodeID) (NodeInfo, bool) {
	for _, n := range v.Nodes {
		if n.ID == id {
			return n, true
		}
	}
	return NodeInfo{}, false
}

package console

// Recovery is the partitions that have lost their quorum.
type Recovery struct {
	NodeID  string `json:"node_id"`
	Cluster string `json:"cluster"`
	// Refused says why this node recovers nothing now.
	Refused    string          `json:"refused,omitempty"`
	Partitions []LostPartition `json:"partitions"`
	// Restart: this node did not vote, because it may have forgotten writes, and votes again once it is restarted.
	Restart bool `json:"restart,omitempty"`
	// Pending counts the partitions that have no quorum now, but regain it if the Awaited nodes return.
	Pending int `json:"pending,omitempty"`
	// Awaited lists the nodes that delay a recovery, because they have been down for less than KAI_REPLACE_AFTER.
	Awaited []AwaitedNode `json:"awaited,omitempty"`
	// Unconfirmed: the node waits for its bucket to confirm that its cluster has not been replaced.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Unasked lists the live nodes that have not said whether they have damaged partitions.
	Unasked []string `json:"unasked,omitempty"`
}

// AwaitedNode is a node that is down and may still return.
type AwaitedNode struct {
	ID       string `json:"id"`
	PeerAddr string `json:"peer_addr,omitempty"`
	// SecondsLeft is the time until the node counts as permanently lost.
	SecondsLeft int `json:"seconds_left"`
}

// LostPartition is a partition without a quorum for good, or one that is damaged beyond repair.
type LostPartition struct {
	Partition  int    `json:"partition"`
	Epoch      uint32 `json:"epoch"`
	Generation int    `json:"generation"`
	// Members and Next are those of its configuration.
	Members []string `json:"members"`
	Next    []string `json:"next,omitempty"`
	// Survivors hold it and are alive; Gone have been dead for long enough; Awaited are away, but not for long.
	Survivors []string `json:"survivors,omitempty"`
	Gone      []string `json:"gone,omitempty"`
	Awaited   []string `json:"awaited,omitempty"`
	// New is who holds it, once it is recovered.
	New []string `json:"new,omitempty"`
	// Loss says what may be lost, in words.
	Loss string `json:"loss"`
	// Refused says why it is not recovered now.
	Refused string `json:"refused,omitempty"`
	// Recovered: it was, just now; Epoch and Generation are the new ones.
	Recovered bool `json:"recovered,omitempty"`
	// Damaged: the disk of the node DamagedOn has lost records of it. Its recovery keeps the members and the
	// generation.
	Damaged   bool   `json:"damaged,omitempty"`
	DamagedOn string `json:"damaged_on,omitempty"`
	// RestoreCommand restores a Damaged partition from the newest snapshot, if there is one.
	RestoreCommand string `json:"restore_command,omitempty"`
}

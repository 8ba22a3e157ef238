package console

import "time"

// SealState is a node's stage in sealing its cluster. Every state but SealEnded can be undone.
type SealState string

const (
	// SealOpen is normal operation.
	SealOpen SealState = "open"
	// SealQuiet refuses new writes and lets those in flight finish. It does not survive a restart.
	SealQuiet SealState = "quiet"
	// SealSet freezes the node's records for the final snapshot.
	SealSet SealState = "sealed"
	// SealEnded means that the bucket holds the seal, or the decision of an unattended recovery. The next generation
	// may be serving.
	SealEnded SealState = "ended"
)

// Sealing is a node's seal state.
type Sealing struct {
	NodeID string    `json:"node_id"`
	State  SealState `json:"state"`
	// Since is when this process entered the state. If it is unchanged, the state was not left in between.
	Since time.Time `json:"since"`
}

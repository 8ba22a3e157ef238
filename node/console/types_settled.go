package console

// Settlement is what /settledz answers when JSON is asked for: whether a group may take another node away.
type Settlement struct {
	Settled bool `json:"settled"`
	// Reason is one of the Unsettled constants, or empty if the cluster has settled.
	Reason string `json:"reason,omitempty"`
	// Message explains the reason to people.
	Message string `json:"message,omitempty"`
}

// The values of Settlement.Reason. With the first five, the node itself is not ready.
const (
	UnsettledNotReady   = "not_ready"
	UnsettledCannotJoin = "cannot_join"
	UnsettledLoading    = "loading"
	UnsettledRecovering = "recovering"
	UnsettledReceiving  = "receiving"

	UnsettledUninformed = "uninformed"
	UnsettledReplicas   = "under_replicated"
	UnsettledMoving     = "moving"
	// The last three are given in this order, and only if no other reason applies. UnsettledBucket is about the
	// node that was asked, and UnsettledNoRoom can be.
	UnsettledBucket = "bucket"
	UnsettledNoRoom = "no_room"
	UnsettledFull   = "full"
)

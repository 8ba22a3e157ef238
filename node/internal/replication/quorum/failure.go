package quorum

// Details of results that no code acts on.
const (
	whyNotBootstrapped = "the cluster is not bootstrapped yet"
	whyLineage         = "too many later writes to determine the outcome"
	whyFlushed         = "flush_all ran while the write was under way"
	whyBehind          = "earlier pipelined request timed out"
	whyOrder           = "this node or a replica stalled during a pipeline, so the write may be out of order"
	whySilent          = "the coordinator did not answer"
	whyHung            = "this node was paused and the request may be stale; retry"
)

// failure says why a round did not decide, and thereby whether another round is worth trying. It is 0 if no reason is
// known. Only its text leaves the coordinator: the sender of a forwarded mutation acts on the reply's status, and
// on the text of failedStamp, which is the same in all releases.
type failure uint8

const (
	failedDeadline failure = iota + 1
	failedStamp
	failedClock
	failedCorrupt
	failedFull
	failedDown
)

var failureDetails = [...]string{
	failedDeadline: "no quorum of replicas answered in time",
	failedStamp:    "cannot persist clock upper bound",
	failedClock:    "this node's clock is too far from the other nodes' clocks",
	failedCorrupt:  "the stored state failed its checksum on too many replicas",
	failedFull:     "the disks of too many replicas are full",
	failedDown:     "the key's quorum is down; see kai doctor",
}

func (f failure) String() string { return failureDetails[f] }

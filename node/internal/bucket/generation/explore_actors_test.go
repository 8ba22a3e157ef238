package generation_test

// This file has the state of an actor.

type role uint8

const (
	// majority is a node that serves by itself: a single node, or a quorum of nodes that act together.
	majority role = iota + 1
	// minority is a further node of the first actor's cluster. It can suspend the majority, but cannot serve.
	minority
	operator // kai backup seal --lost
	recovery // lifecycle/recovery
)

// step is the place of an actor in its caller's code.
type step string

const (
	idle step = "" // an operator or a recovery that is not running, or a node that has left

	// An empty node: packages membership and lifecycle/resume.
	looking    step = "looking"
	claiming   step = "claiming"
	consulting step = "consulting"
	admitting  step = "admitting"

	// A node with a disk: member.awaitGeneration and drain.sleeper.
	starting   step = "starting"
	running    step = "running"
	polling    step = "polling"
	deciding   step = "deciding"
	waking     step = "waking"
	takingOver step = "taking over"
	adopting   step = "adopting"

	// A stopping node: drain.stop.
	stopping      step = "stopping"
	recordingTail step = "recording a tail"
	checking      step = "checking the hibernation"
	completing    step = "completing the hibernation"
	confirming    step = "confirming the hibernation"

	// An operator or a recovery.
	preparing step = "preparing a seal"
	sealing   step = "sealing"
)

// traits are what a scenario says about an actor.
type traits struct {
	name string
	role role
	// stops is the number of hibernations that the node may still begin.
	stops int
	// tails lets it record a tail before the snapshot.
	tails bool
	// returns makes it start again as an empty node when its generation has ended. Otherwise it leaves.
	returns bool
	// mortal lets a fault destroy its disk, once. An empty node replaces it if it returns.
	mortal bool
	// strays lets it start on an empty or outdated bucket. It then serves although its Read has failed, as a node
	// without KAI_IDLE_STOP does.
	strays bool
	// hasty is the last generation that an operator or a recovery may seal at any time. Later ones it seals only after
	// their disks are lost.
	hasty uint32
}

// disk is what survives a crash.
type disk struct {
	cluster                 cluster
	registered, provisional bool
	data                    version
	suspended               uint32
	// stored is the last value that Memory has written, and synced the last one that is known to be durable. Only a
	// node that strays keeps the latter, and can lose the former.
	stored, synced string

	// wrote is true if the cluster has acknowledged a write since its load or its last suspension.
	wrote bool
	// witnessed is the stage that the disk has durably taken part in. Only a node that strays keeps it.
	witnessed stage
}

// process is what a crash loses.
type process struct {
	step     step
	verified bool // of Memory
	// restarted is true if the node's cluster was proposed by an earlier process.
	restarted bool
	// number is the hibernation that a stop or a poll is about, and captured the data of the stop's snapshot.
	number   uint32
	captured version
	complete bool // the last poll has found that hibernation complete

	// excused is true if the node was serving or in a call when its cluster was sealed as lost.
	excused bool
	// void is true if the old disks had resumed from the stop's hibernation before the current call began.
	void bool
}

type actor struct {
	traits
	disk
	process
	clock clock
	lost  string // the cluster of the disk that a fault has destroyed
}

// serves reports whether the actor's cluster answers clients.
func (a *actor) serves() bool {
	open := a.step == running || a.step == stopping || a.step == adopting
	return open && a.role == majority && a.suspended == 0
}

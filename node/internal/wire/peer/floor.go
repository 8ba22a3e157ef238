package peer

import (
	"errors"
)

// floorVersion adds no request. It identifies the builds whose replicas refuse to decide a past move again.
const floorVersion uint8 = 6

var errBelowFloor = errors.New("peer: the cluster no longer admits that node's release; upgrade or remove the node")

// Floor is a node's durable knowledge that its cluster is unsafe with release 0.3.0 and earlier. Once it is raised, the
// node has no links with those releases, and its pings raise the floors of its peers. The methods must not block.
type Floor interface {
	Raised() bool
	Raise()
}

// noFloor admits every release.
type noFloor struct{}

func (noFloor) Raised() bool { return false }
func (noFloor) Raise()       {}

// above returns the versions of speak that floor admits.
func above(floor Floor, speak [2]uint8) [2]uint8 {
	if floor.Raised() {
		speak[0] = floorVersion
	}
	return speak
}

// pingBody returns the body of a ping. It fails if the floor has risen above the link since its handshake.
func pingBody(floor Floor, version uint8) ([]byte, error) {
	switch {
	case !floor.Raised():
		return nil, nil
	case version < floorVersion:
		return nil, errBelowFloor
	}
	return []byte{floorVersion}, nil
}

// heedPing is the server's side of pingBody.
func heedPing(floor Floor, version uint8, body []byte) error {
	if len(body) > 0 && body[0] >= floorVersion {
		floor.Raise()
	}
	if version < floorVersion && floor.Raised() {
		return errBelowFloor
	}
	return nil
}

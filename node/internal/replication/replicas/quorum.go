package replicas

import "kai/node/internal/base/ring"

// Quorum names a number of a partition's members. A partition with other than N members uses majorities for R and W.
type Quorum uint8

const (
	// Read is R members.
	Read Quorum = iota
	// Write is W members.
	Write
	// ReadWrite is the larger of R and W. It takes that many to decide anything, because a read may have to write back
	// and a write begins with a read.
	ReadWrite
	// Cover is N-W+1 members: the fewest that include a member of every write quorum, and so a holder of every
	// acknowledged write.
	Cover
)

// Size returns the quorum of a partition with that many members.
func (k Quorum) Size(q ring.Quorum, members int) int {
	q = q.For(members)
	switch k {
	case Read:
		return q.R
	case Write:
		return q.W
	case Cover:
		return q.N - q.W + 1
	}
	return max(q.R, q.W)
}

// Met reports whether the members that match form the quorum.
func (k Quorum) Met(q ring.Quorum, members []ring.NodeID, match func(ring.NodeID) bool) bool {
	return Count(members, match) >= k.Size(q, len(members))
}

// MetJointly reports whether the nodes that match form the quorum of c's members and, during a move, also that of its
// next members. An empty list needs no quorum.
func (k Quorum) MetJointly(q ring.Quorum, c ring.Configuration, match func(ring.NodeID) bool) bool {
	return (len(c.Members) == 0 || k.Met(q, c.Members, match)) && (len(c.Next) == 0 || k.Met(q, c.Next, match))
}

// CanRead reports whether a get can succeed if only the nodes that answer take part. It is the rule by which a
// coordinator decides a request, or fails it at once.
func CanRead(q ring.Quorum, c ring.Configuration, answers func(ring.NodeID) bool) bool {
	return len(c.Members) > 0 && ReadWrite.MetJointly(q, c, answers)
}

// CanWrite is CanRead for a mutation. Of the nodes that answer, only some may be able to store it.
func CanWrite(q ring.Quorum, c ring.Configuration, answers, stores func(ring.NodeID) bool) bool {
	return CanRead(q, c, answers) && Write.MetJointly(q, c, stores)
}

// Count returns how many of the nodes match.
func Count(ids []ring.NodeID, match func(ring.NodeID) bool) (count int) {
	for _, id := range ids {
		if match(id) {
			count++
		}
	}
	return count
}

// Nodes returns the members and next members of the configurations, each once, in the order of first appearance.
func Nodes(all ...ring.Configuration) (ids []ring.NodeID) {
	seen := Set{}
	for _, c := range all {
		for _, list := range [...][]ring.NodeID{c.Members, c.Next} {
			for _, id := range list {
				if !seen[id] {
					seen[id], ids = true, append(ids, id)
				}
			}
		}
	}
	return ids
}

// Set holds the nodes whose value is true.
type Set map[ring.NodeID]bool

// Has reports whether id is in the set.
func (s Set) Has(id ring.NodeID) bool { return s[id] }

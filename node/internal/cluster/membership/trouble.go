package membership

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// trouble is something that may keep this node from its cluster until a person acts, and when it was last so.
type trouble struct {
	text string
	at   time.Time
}

// Trouble says what may keep this node from its cluster, or from the other nodes of it: what the log says, for whoever asks the node. Empty: nothing is known.
func (m *Membership) Trouble() string {
	var all []string
	if t := m.astray.Load(); t != nil { // each look-up says anew how it went
		all = append(all, t.text)
	}
	if t := m.unregistered.Load(); t != nil && m.founding.Load() == nil && time.Since(t.at) < time.Minute { // it is asked again within that
		all = append(all, t.text)
	}
	for _, t := range []*trouble{m.stuck.Load(), m.refusal.Load()} {
		if t != nil && time.Since(t.at) < sayEvery { // what lasts is said again and again
			all = append(all, t.text)
		}
	}
	return strings.Join(strings.Fields(strings.Join(all, "; ")), " ") // errors may have several lines
}

// Blocked reports whether the node has no cluster, and will not get one until an operator acts or the bucket works
// again. Trouble has the reason.
func (m *Membership) Blocked() bool {
	return m.founding.Load() == nil && (m.stalled.Load() || m.shutOut.Load() || m.bucketFails.Load())
}

// ShutOut reports whether the node has no cluster, and its own settings keep it from the peers that it has discovered.
func (m *Membership) ShutOut() bool { return m.founding.Load() == nil && m.shutOut.Load() }

// looked takes note of how the search for peers went: who was found, why that failed, why one of them did not answer, and why none can.
func (m *Membership) looked(found []string, failed, unanswered, hidden error) {
	var t *trouble
	switch {
	case hidden != nil:
		t = &trouble{text: hidden.Error()}
	case failed != nil:
		t = &trouble{text: "peer discovery failed: " + failed.Error()}
	case unanswered != nil:
		t = &trouble{text: fmt.Sprintf("some discovered peers do not respond: %v; %s", unanswered, peerFix(unanswered))}
	case m.options.Find != nil && m.members.alone(m.options.Self.ID, found):
		t = &trouble{text: "KAI_DISCOVERY finds no other node"}
	}
	m.astray.Store(t)
}

// peerFix says what to check about a peer that did not answer. Credentials matter only once it accepts a connection.
func peerFix(unanswered error) string {
	if errors.Is(unanswered, errStranger) || errors.Is(unanswered, errOtherKey) {
		return "check their addresses, KAI_CLUSTER, and KAI_CLUSTER_SECRET or KAI_GOSSIP_KEY"
	}
	return "check that they are running and that their gossip port can be reached"
}

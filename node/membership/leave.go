package membership

import (
	"encoding/json"
	"errors"

	"kai/node/ring"
)

// leave announces that this node stops. cause is the error that stops it, if any.
func (m *Membership) leave(cause error) {
	if errors.Is(cause, ErrDirectory) || errors.Is(cause, errSuperseded) {
		return // peers would apply the announcement to the process that owns the id
	}
	timeout := m.options.Timing.Leave
	var err error
	if cause == nil {
		// memberlist's callbacks do not distinguish leaving from failing, so a metadata flag goes first.
		timeout /= 2
		m.leaving.Store(true)
		m.renewing <- struct{}{}
		err = m.list.UpdateNode(timeout)
		<-m.renewing
	}
	if err = errors.Join(err, m.list.Leave(timeout)); err != nil {
		m.log.Debug("leave announcement timed out", "error", err)
	}
}

// sharedState accompanies memberlist's state exchange. It informs nodes that missed a departure or started after it.
// Earlier releases neither send nor read it.
type sharedState struct {
	Left map[ring.NodeID]uint64 `json:"left"` // boot count at departure
}

// maxDeparted bounds members.departed.
const maxDeparted = 4 * maxExpect

func (d delegate) LocalState(bool) []byte {
	state := sharedState{Left: map[ring.NodeID]uint64{}}
	for _, n := range d.m.View().Nodes {
		if n.Left {
			state.Left[n.ID] = n.Boot
		}
	}
	if len(state.Left) == 0 {
		return nil
	}
	b, _ := json.Marshal(state) // strings and numbers only
	return b
}

func (d delegate) MergeRemoteState(b []byte, _ bool) {
	var state sharedState
	if len(b) > maxMessage || json.Unmarshal(b, &state) != nil {
		return
	}
	s := d.m.members
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, boot := range state.Left {
		if m := s.known[id]; m != nil {
			m.info.Left = m.info.Left || !m.info.Alive && boot >= m.info.Boot
		} else if validID(id) && len(s.departed) < maxDeparted {
			s.departed[id] = max(s.departed[id], boot)
		}
	}
	signal(s.dirty)
}

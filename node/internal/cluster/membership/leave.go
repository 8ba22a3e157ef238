package membership

import (
	"encoding/json"
	"errors"
	"time"

	"kai/node/internal/base/ring"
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
type sharedState struct {
	Left map[ring.NodeID]uint64 `json:"left"` // boot count at departure
	// Announcement is the result of Options.Announce.
	Announcement json.RawMessage `json:"announcement,omitempty"`
}

// maxDeparted bounds members.departed.
const maxDeparted = 4 * maxExpect

// departure is the clean stop of a node that gossip has forgotten, or that this process never saw.
type departure struct {
	boot uint64
	at   time.Time
	// witnessed is false for a peer's report. Such a report is not passed on, or it would circulate forever.
	witnessed bool
}

// depart records a departure. When there are too many, it forgets the oldest. The caller holds s.mu.
func (s *members) depart(id ring.NodeID, d departure) {
	if _, known := s.departed[id]; !known && len(s.departed) >= maxDeparted {
		var oldest ring.NodeID
		for other, o := range s.departed {
			if oldest == "" || o.at.Before(s.departed[oldest].at) {
				oldest = other
			}
		}
		delete(s.departed, oldest)
	}
	s.departed[id] = d
}

// Departed reports whether a node that is missing from the view is known to have stopped cleanly.
func (m *Membership) Departed(id ring.NodeID) bool {
	m.members.mu.Lock()
	defer m.members.mu.Unlock()
	_, departed := m.members.departed[id]
	return departed
}

func (d delegate) LocalState(bool) []byte {
	state := sharedState{Left: map[ring.NodeID]uint64{}}
	for _, n := range d.m.View().Nodes {
		if n.Left {
			state.Left[n.ID] = n.Boot
		}
	}
	s := d.m.members
	s.mu.Lock()
	for id, left := range s.departed {
		// The replacement of a node may start long after gossip has forgotten it.
		if left.witnessed && time.Since(left.at) < awayFor {
			state.Left[id] = left.boot
		}
	}
	s.mu.Unlock()
	if announce := d.m.options.Announce; announce != nil {
		state.Announcement = announce()
	}
	if len(state.Left) == 0 && state.Announcement == nil {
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
	if hear := d.m.options.Hear; hear != nil && state.Announcement != nil {
		hear(state.Announcement)
	}
	s := d.m.members
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, boot := range state.Left {
		if m := s.known[id]; m != nil {
			m.info.Left = m.info.Left || !m.info.Alive && boot >= m.info.Boot
		} else if old, known := s.departed[id]; validID(id) && (!known || boot > old.boot) {
			s.depart(id, departure{boot: boot, at: time.Now()})
		}
	}
	signal(s.dirty)
}

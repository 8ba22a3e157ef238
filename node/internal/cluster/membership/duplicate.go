package membership

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"kai/node/internal/base/ring"
)

// This file keeps rolled-back and copied data directories out of the cluster. DESIGN.md lists the rules.

// ErrDirectory is wrapped by the errors of New and Run that a rolled-back or copied data directory causes. The caller
// must not count that start: with a higher boot count, a later one would be admitted.
var ErrDirectory = errors.New("start this node with its current data directory or with an empty one")

var (
	errOldBoot    = errors.New("stale boot count")
	errContested  = errors.New("gossip still lists an earlier process of this node as alive")
	errSuperseded = errors.New("only one process may use a node id; give this one an empty data directory")
	errRolledBack = fmt.Errorf("the data directory was rolled back or is a copy, and may lack acknowledged writes; "+
		"%w. Keep this one until the cluster is healthy: kai export --from DIR can read it. If too few current "+
		"directories are left for a quorum, run kai recover on a node that has one", ErrDirectory)
)

// newcomer is the age below which a process blames its own data directory when peers reject it.
const newcomer = time.Minute

// Values of Membership.standing. A process leaves unlinked once, so it never both votes and withdraws.
const (
	unlinked  int32 = iota // no peer connection yet, so no peer has relied on this process
	linked                 // may have voted
	withdrawn              // gave way to another process of the same node
)

// start identifies one start of a data directory.
type start struct{ boot, process uint64 }

// before reports whether s must be rejected once seen is known: it is older, or reuses another process's boot count.
func (s start) before(seen start) bool {
	return s.boot < seen.boot || s.boot == seen.boot && s.otherProcess(seen)
}

func (s start) otherProcess(o start) bool {
	return s.process != o.process && s.process != 0 && o.process != 0
}

// admit records a start of id unless it is stale or contested, and returns the start known before. addr is the
// process's gossip address, or empty if unknown. Only with holdBack can a start be contested.
func (s *members) admit(id ring.NodeID, claimed start, addr string, holdBack bool) (start, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen, known := s.starts[id]
	switch m := s.known[id]; {
	case known && claimed.boot < seen.boot:
		return seen, fmt.Errorf("%w: %d, but %d was already seen", errOldBoot, claimed.boot, seen.boot)
	case known && claimed.before(seen):
		return seen, fmt.Errorf("%w: another process already used %d", errOldBoot, claimed.boot)
	case holdBack && claimed.otherProcess(seen) && m != nil && m.info.Alive && m.info.GossipAddr != addr:
		if addr != "" {
			m.moved = addr
		}
		return seen, errContested
	case !known || claimed.boot > seen.boot || claimed.process != 0:
		s.recordStart(id, claimed)
	}
	return seen, nil
}

// Admit decides whether to accept a connection to or from a peer process. It rejects rolled-back and copied data
// directories. Both ends must call it, the accepting end first.
func (m *Membership) Admit(id ring.NodeID, boot, process uint64) error {
	if id == m.options.Self.ID { // its start would be stored as a rejection of this directory
		return errors.New("the peer has this node's own id")
	}
	_, err := m.members.admit(id, start{boot, process}, "", true)
	if errors.Is(err, errContested) {
		m.recheck(id, process)
	}
	if err != nil {
		return err
	}
	if m.standing.CompareAndSwap(unlinked, linked); m.standing.Load() == withdrawn {
		return errors.New("this process runs on a copied data directory and is stopping")
	}
	return nil
}

// recheck exchanges state with a node's known address, once per new process. Usually the node has just restarted there.
func (m *Membership) recheck(id ring.NodeID, process uint64) {
	m.members.update(id, func(o *member) {
		if addr := o.info.GossipAddr; o.rechecked != process {
			o.rechecked = process
			m.later(func() { _, _ = m.list.Join([]string{addr}) }) // on failure, probes decide
		}
	})
}

// checkStart returns why this process must stop, given a start of the same node that peers have admitted.
func (m *Membership) checkStart(seen start) error {
	id, own := m.options.Self.ID, start{m.boot.Load(), m.options.Self.Process}
	switch {
	case !own.before(seen):
	case seen.boot == m.options.Self.Boot && m.options.Repeats != nil && m.options.Repeats(seen.process):
		m.askForBootAbove(seen.boot)
	case time.Since(m.born) < newcomer || m.standing.Load() != linked: // it may have waited long for its peers
		m.recordRejection(seen)
		return fmt.Errorf("membership: node %s has boot count %d, but peers have seen another process with count %d: "+
			"%w", id, own.boot, seen.boot, errRolledBack)
	case own.boot < seen.boot:
		m.recordRejection(seen)
		return fmt.Errorf("membership: node %s has boot count %d, but peers have admitted a copy of its data "+
			"directory with count %d: %w", id, own.boot, seen.boot, errSuperseded)
	default:
		m.reportCopy("")
	}
	return nil
}

// heardOfSelf handles gossip about this node's id. It runs under memberlist's lock.
func (m *Membership) heardOfSelf(addr string, told meta) {
	own := m.ownAddr()
	here := own == "" || own == addr
	if here || told.Linked {
		if err := m.checkStart(start{told.Boot, told.Process}); err != nil {
			m.fail(err)
			return
		}
	}
	// The report may come from a copy that no peer has admitted. Ask the process at that address.
	if now := time.Now(); !here && now.After(m.nextChallenge) {
		m.nextChallenge = now.Add(m.options.Timing.Stream)
		m.later(func() { m.sendToTwin(addr, challenge) })
	}
}

// onTwin handles a message from another running process of this node, and returns an error if this one must stop.
func (m *Membership) onTwin(msg message) error {
	if msg.From != m.options.Self.ID || msg.Addr == m.ownAddr() {
		return nil // the address now belongs to another node, or leads back to this process
	}
	yields := msg.Kind != withdraw && (msg.Linked || msg.Age > time.Since(m.born))
	if yields && m.standing.CompareAndSwap(unlinked, withdrawn) {
		m.sendToTwin(msg.Addr, withdraw)
		fix := ErrDirectory
		if !msg.Linked && msg.Boot < m.boot.Load() {
			fix = errSuperseded // peers may have recorded this start instead of the other, so it must count
		}
		return fmt.Errorf("membership: node %s is already running at %s: this data directory is a copy; %w",
			msg.From, msg.Addr, fix)
	}
	m.reportCopy(msg.Addr)
	switch {
	case msg.Kind == challenge:
		m.later(func() { m.sendToTwin(msg.Addr, response) })
	case msg.Kind == withdraw && m.standing.Load() == linked && msg.Boot > m.boot.Load():
		m.later(func() { m.outrank(msg.Boot) })
	}
	return nil
}

// outrank asks for a boot count above that of a copy that has withdrawn. A copy that is more than one start ahead has
// run before, and may have voted while this process was cut off. Every peer then gets a chance to reject this process.
func (m *Membership) outrank(copyBoot uint64) {
	var wait time.Duration
	if copyBoot > m.boot.Load()+1 {
		if !m.reachesAllPeers() {
			return
		}
		wait = m.options.Timing.Stream // a rejection arrives in a message of its own
	}
	time.AfterFunc(wait, func() {
		if !m.ends.Load() {
			m.askForBootAbove(copyBoot)
		}
	})
}

func (m *Membership) askForBootAbove(boot uint64) {
	select {
	case m.copies <- boot:
	default:
	}
}

// reachesAllPeers exchanges state with every peer that has not left. It is false if one fails or there is none.
func (m *Membership) reachesAllPeers() (reached bool) {
	for _, n := range m.View().Nodes {
		if n.ID == m.options.Self.ID || n.Left {
			continue
		}
		if !n.Alive {
			return false
		}
		if _, err := m.list.Join([]string{n.GossipAddr}); err != nil {
			return false
		}
		reached = true
	}
	return reached
}

func (m *Membership) reportCopy(addr string) {
	m.complain(m.options.Self.ID, addr,
		errors.New("another process uses a copy of this node's data directory; give it an empty one"))
}

// sendToTwin blocks for up to Timing.Stream. A lost message is repeated when gossip next reports the other process.
func (m *Membership) sendToTwin(addr string, k kind) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return
	}
	id := m.options.Self.ID
	m.send(memberlist.Node{Name: string(id), Addr: to.Addr().AsSlice(), Port: to.Port()}, message{
		Kind: k, From: id, Addr: m.ownAddr(), Boot: m.boot.Load(),
		Linked: m.standing.Load() == linked, Age: time.Since(m.born),
	})
}

// ownAddr returns this process's gossip address, or "" before gossip has started.
func (m *Membership) ownAddr() string {
	if self, _ := m.members.address(m.options.Self.ID); self.Addr != nil {
		return self.Address()
	}
	return ""
}

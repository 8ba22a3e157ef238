package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/record"
)

// checkLost returns nil if s and gossip show that the generation cannot regain its quorums. ahead is how much of the
// window may still be to come.
func (r *Recoverer) checkLost(ctx context.Context, s *sight, ahead time.Duration) error {
	switch {
	case s.suspected.IsZero() || s.decision != nil || r.o.Stopping():
		return errWaiting
	case s.calling.IsZero() || time.Since(s.at) > busyPoll+stepTimeout:
		return errors.New("this node does not reach the bucket")
	case s.at.Sub(s.calling) < r.window()-ahead:
		return errWaiting
	}
	live := r.live(s.Generation)
	if err := r.checkQuorumLost(s, live); err != nil {
		return err
	}
	for _, node := range slices.Sorted(maps.Keys(s.answered)) {
		// An answer that was there at the start of the roll call may be of any age.
		recent := s.answered[node].After(s.calling) && s.at.Sub(s.answered[node]) < r.window()
		if recent && !includes(live, node) {
			return fmt.Errorf("node %s is out of reach but has answered through the bucket; repair the network", node)
		}
	}
	for _, n := range live {
		if s.at.Sub(s.answered[string(n.ID)]) > idlePoll {
			return fmt.Errorf("node %s does not answer through the bucket, so it could not upload its data; "+
				"check its KAI_BACKUP_URL and its access", n.ID)
		}
	}
	return r.checkMachines(ctx)
}

// checkQuorumLost requires of a survivor what kai recover does.
func (r *Recoverer) checkQuorumLost(s *sight, live []ring.NodeInfo) error {
	if _, member := r.o.Founded(); member != s.member || !r.lacksQuorum(s.Generation, s.member) {
		return errWaiting
	}
	if !s.member {
		return nil
	}
	switch lost := r.o.Node().Lost(); {
	case !r.anyHoldsData(live):
		return nil
	case lost.Refused != "":
		return errors.New(lost.Refused)
	case len(lost.Awaited) > 0:
		return fmt.Errorf("node %s has been down for less than KAI_REPLACE_AFTER", lost.Awaited[0].ID)
	}
	return nil
}

// keepsRegister reports whether the partition of the flush register has kept its quorum.
func (r *Recoverer) keepsRegister(g backup.Generation) bool {
	f, member := r.o.Founded()
	node := r.o.Node()
	if !member || generationOf(f) != g || node == nil {
		return false
	}
	home := int(ring.PartitionOf(ring.Hash(record.CutoffKey()), f.Partitions))
	lost := node.Lost()
	return lost.Refused == "" && lost.Pending == 0 &&
		!slices.ContainsFunc(lost.Partitions, func(p console.LostPartition) bool { return p.Partition == home })
}

// checkMachines returns nil if every machine that the cloud is running has a node in sight. The missing nodes then have
// no machine, whatever their addresses were.
func (r *Recoverer) checkMachines(ctx context.Context) error {
	if r.o.Machines == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	running, err := r.o.Machines(ctx)
	if err != nil {
		return fmt.Errorf("the cloud cannot confirm that the missing machines are gone: %w", err)
	}
	view := r.o.View()
	if self, _ := view.Find(r.o.Self); !slices.Contains(running, self.GossipAddr) {
		return fmt.Errorf("the cloud does not list this machine (%s), so it may omit others; check KAI_DISCOVERY "+
			"and KAI_ADVERTISE", self.GossipAddr)
	}
	for _, addr := range running {
		if !slices.ContainsFunc(view.Nodes, func(n ring.NodeInfo) bool { return n.Alive && n.GossipAddr == addr }) {
			return fmt.Errorf("the cloud is still running the machine at %s, whose node is out of reach; "+
				"repair or terminate it", addr)
		}
	}
	return nil
}

// checkUploads returns nil once every node of the generation has uploaded its data, or is lost as well.
func (r *Recoverer) checkUploads(ctx context.Context, s *sight) error {
	if s.calling.IsZero() {
		return errWaiting
	}
	live, gone := r.live(s.Generation), false
	nodes := slices.AppendSeq(slices.Clone(s.decision.Survivors), maps.Keys(s.answered))
	for _, n := range live {
		nodes = append(nodes, string(n.ID))
	}
	for _, node := range nodes {
		if _, uploaded := s.Uploaded[node]; uploaded {
			continue
		}
		if includes(live, node) || s.at.Sub(s.answered[node]) < r.window() ||
			s.at.Sub(s.calling) < r.window() && slices.Contains(s.decision.Survivors, node) {
			return fmt.Errorf("node %s has yet to upload its data", node)
		}
		gone = gone || slices.Contains(s.decision.Survivors, node)
	}
	if gone {
		return r.checkMachines(ctx)
	}
	return nil
}

func includes(nodes []ring.NodeInfo, id string) bool {
	return slices.ContainsFunc(nodes, func(n ring.NodeInfo) bool { return string(n.ID) == id })
}

package keyspace

import (
	"fmt"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// SettleEra precedes the recovery of lost partitions. backedUp is the flush register as the bucket has it, or zero.
//
// It puts all live nodes into the latest era that one of them or the bucket knows. From then on they accept a later
// era only from a node that knows of this recovery, so a lost node that returns cannot bring one.
func (k *Keyspace) SettleEra(backedUp record.Cutoff) error {
	c := k.cluster.Load()
	if c == nil {
		return nil
	}
	nodes, all := append(c.Nodes(), k.opts.Self), func(*answers) bool { return false }
	heard, _ := k.exchange(c, nodes, false, eraTimeout, all)
	for _, id := range nodes {
		if s := heard.status[id]; s == message.TimedOut || s == message.Unreachable {
			return fmt.Errorf("node %s is alive but did not report its latest flush_all (%s): "+
				"try again, or stop that node", id, s)
		}
	}
	// Without a quorum of any partition, the survivors may have missed the cancellation of a delayed flush.
	confs, _ := c.configurations()
	current := slices.ContainsFunc(confs, func(conf ring.Configuration) bool {
		return replicas.Cover.MetJointly(c.Quorum, conf, heard.counts)
	})
	// A counted era removes every earlier write, so it must not be entered if the cluster may have served without it.
	recovered := slices.ContainsFunc(confs, func(conf ring.Configuration) bool {
		return ring.Recoveries(conf.Epoch) > 0
	})
	usable := record.TimedEra(backedUp.Era) || !current && !recovered
	k.update(c, func(s *flushState) {
		settled := record.Cutoff{Era: max(s.Era, c.era())}
		if usable && recoveries(backedUp) >= recoveries(s.Cutoff) {
			settled.Era = max(settled.Era, backedUp.Era)
		}
		settled.Sequence = (max(recoveries(s.Cutoff), recoveries(backedUp)) + 1) * recoveryStep
		switch {
		case s.Delay == 0 || s.Next != 0 && s.Next <= settled.Era:
		case current && s.Next != 0:
			settled.Delay, settled.Due, settled.Next = s.Delay, s.Due, s.Next
		default:
			k.opts.Logger.Warn("the recovery cancels a delayed flush_all; send it again if it is needed", "due", s.Due)
		}
		s.merge(settled, s.at)
	})
	// The era is settled now, so the recovery must go ahead. A node that misses this learns it from its next exchange.
	k.exchange(c, nodes, true, eraTimeout, all)
	return nil
}

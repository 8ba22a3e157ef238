package drain

import (
	"context"
	"errors"
	"slices"

	"kai/node/internal/bucket/generation"
	"kai/node/internal/data/cluster"
	"kai/node/internal/replicas"
	"kai/node/ring"
)

var errCannotHibernate = errors.New("too few replicas were running, voting and set to KAI_HIBERNATE=true")

// endsService reports whether the nodes that stay serve no partition, and could not take a complete snapshot later.
func (s *stop) endsService() bool {
	stays := func(id ring.NodeID) bool { return s.risk.answers[id].stance == staying }
	served := func(conf ring.Configuration) bool { return replicas.ReadWrite.Met(s.c.Quorum, conf.Members, stays) }
	return !slices.ContainsFunc(cluster.Configurations(s.c.Table), served) && !blocks(s.c, stays)
}

// missedHibernation returns why the stop has not hibernated, or nil if it has or did not need to.
func (s *stop) missedHibernation(ctx context.Context) error {
	switch {
	case !s.o.Hibernate || s.c == nil || s.c.Hibernations == nil || s.c.Gate.Ended():
		return nil
	case s.result.Hibernated:
		return s.unrepaired
	case cluster.Held(s.c.Table, s.o.Self) == 0 || !s.endsService():
		return nil
	case s.result.Err != nil:
		return s.result.Err
	}
	// Peers may have hibernated without this node. The read uses a part of the time that is reserved for the exit.
	reading, cancel := context.WithTimeout(ctx, s.o.Timing.Exit/3)
	defer cancel()
	g, err := s.current(reading, s.c)
	switch {
	case err != nil:
		return err
	case g.Phase == generation.Sealed:
		return nil
	case !g.Resumable() || s.Hibernating() && !s.hibernated():
		return errCannotHibernate
	}
	return s.checkTail(ctx)
}

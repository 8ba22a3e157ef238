package datactl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"kai/node/internal/cli/moveplan"
)

// requireQuorumReads refuses a cluster that could give a proxy an outdated stage or record. It reads without a login,
// as a proxy does, because a user's rule overrides KAI_READS.
func (m *Move) requireQuorumReads(ctx context.Context) error {
	anonymous := m.kai.server
	anonymous.User, anonymous.Password = "", ""
	c := anonymous.unconnected()
	defer c.close()
	err := c.retry(ctx, c.probeReads)
	if errors.Is(err, ErrDenied) {
		return errors.New("the cluster requires a login, which a proxy cannot give; " +
			"set KAI_AUTH_MODE=optional until the move has finished")
	}
	return err
}

// probeReads fails if the node counts a get of this connection as a nearest read.
func (c *conn) probeReads() error {
	before, err := c.readTraits()
	if err != nil {
		return err
	}
	if _, err := c.value([]byte(moveplan.StateKey)); err != nil {
		return err
	}
	after, err := c.readTraits()
	if err == nil && after.nearestGets+after.nearestFallbacks != before.nearestGets+before.nearestFallbacks {
		return errors.New("the cluster serves nearest reads, which may be outdated; " +
			"set KAI_READS=quorum until the move has finished")
	}
	return err
}

func (m *Move) checkProxy(ctx context.Context, c *comparison) error {
	err := c.proxy.retry(ctx, func() error { return c.proxy.checkSettings(m.State.Plan) })
	if err == nil {
		err = c.checkWrites(ctx)
	}
	if err == nil {
		err = c.checkPlacement(ctx, m.State.Plan)
	}
	if err != nil {
		return fmt.Errorf("the proxy %s has failed the check: %w", c.proxy.server.Addr, err)
	}
	return nil
}

func (c *conn) checkSettings(plan moveplan.Plan) error {
	line, err := c.ask("mg %s s", moveplan.IDKey)
	if err != nil {
		return err
	}
	if string(line) != "HD "+plan.ID() {
		return errors.New("it has another configuration; restart it with the one that kai move plan printed last")
	}
	refusesFlush := false
	line, err = c.ask("stats settings")
	for ; err == nil && strings.HasPrefix(string(line), "STAT "); line, err = c.line() {
		refusesFlush = refusesFlush || string(line) == "STAT flush_enabled no"
	}
	if err == nil && !refusesFlush {
		return errors.New("it would acknowledge flush_all without passing it on; restart it with -F")
	}
	return err
}

// location is where the proxy has looked for a key.
type location struct {
	source   int // an index of the plan's sources
	found    bool
	affinity uint32
}

// locate has the proxy read one pipeline of keys from the sources. That works in every stage.
func (c *conn) locate(ctx context.Context, keys [][]byte) ([]location, error) {
	locations := make([]location, len(keys))
	return locations, c.retry(ctx, func() error {
		if err := c.sendMeta("mg", keys, " u Pkai-move"); err != nil {
			return err
		}
		for i := range locations {
			line, err := c.line()
			if err != nil {
				return err
			}
			word, l := "", &locations[i]
			if _, err := fmt.Sscanf(string(line), "%s source%d %d", &word, &l.source, &l.affinity); err != nil {
				return fmt.Errorf("%w; check that the proxy reaches every source", &ReplyError{string(line)})
			}
			l.source--
			l.found = word == "HD"
		}
		return nil
	})
}

// checkPlacement reads every key of the sources through the proxy. It tolerates no key on another server than the
// proxy's choice: an import would copy that record, and no deletion would reach it.
func (c *comparison) checkPlacement(ctx context.Context, plan moveplan.Plan) error {
	spread := &moveplan.Spread{Plan: plan}
	var total, misplaced int
	for i, source := range c.sources {
		err := c.walk(ctx, source.server, func(ctx context.Context, keys [][]byte) error {
			total += len(keys)
			keys, err := c.misplaced(ctx, i, keys, spread)
			misplaced += len(keys)
			for _, key := range keys {
				if err := c.Found(Difference{Key: key, Kind: Misplaced, Source: source.server.Addr}); err != nil {
					return err
				}
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	switch {
	case misplaced > 0:
		return fmt.Errorf("it looks for %d of %d keys on the wrong server; give kai move plan the application's "+
			"--library and all its servers, spelled and ordered as in its settings; if the keys are only left over "+
			"from a failover, remove each with kai delete --server SOURCE", misplaced, total)
	case spread.OmitsSource():
		return fmt.Errorf("the hashes of the keys show that the application has more servers than %s; "+
			"give kai move plan each of them with --from-memcached", strings.Join(plan.Sources, ", "))
	}
	return nil
}

// misplaced returns the keys that a source has, and that the proxy does not find there. It adds the others to spread.
func (c *comparison) misplaced(
	ctx context.Context, source int, keys [][]byte, spread *moveplan.Spread,
) (misplaced [][]byte, err error) {
	before, err := c.sources[source].observe(ctx, keys, false)
	if err != nil {
		return nil, err
	}
	locations, err := c.proxy.locate(ctx, keys)
	if err != nil {
		return nil, err
	}
	after, err := c.sources[source].observe(ctx, keys, false)
	if err != nil {
		return nil, err
	}
	for i, l := range locations {
		switch {
		case !after[i].exists():
		case l.source != source, !l.found && before[i].token == after[i].token:
			misplaced = append(misplaced, keys[i])
		default:
			spread.Add(source, l.affinity)
		}
	}
	return misplaced, nil
}

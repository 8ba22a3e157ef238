package datactl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"kai/node/internal/cli/moveplan"
)

// Move takes a cluster through the stages of a move from memcached. moveplan's DESIGN.md has the rules.
type Move struct {
	State moveplan.State
	// token is the cas token of State. It keeps two commands from changing the stage at once.
	token string
	kai   *conn
}

// OpenMove reads the state of the cluster's move, which has no stage if there is none.
func (s Server) OpenMove(ctx context.Context) (*Move, error) {
	s, err := s.greetKai(ctx)
	if err != nil {
		return nil, err
	}
	m := &Move{kai: s.unconnected()}
	if m.State, m.token, err = m.kai.moveState(ctx); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// Close ends the connection.
func (m *Move) Close() { m.kai.close() }

// Plan records a valid plan. Once the move has begun, it accepts only the same one.
func (m *Move) Plan(ctx context.Context, plan moveplan.Plan) error {
	switch {
	case m.State.Stage != "" && m.State.ID() == plan.ID():
		return nil
	case m.State.Stage.Begun():
		return fmt.Errorf("a move with another plan has begun, which kai move status shows; to replace it, "+
			"stop its proxies, and delete the key %s", moveplan.StateKey)
	}
	m.State.Plan = plan
	return m.enter(ctx, moveplan.Planned)
}

// Check verifies the plan and the proxies, and then lets the proxies serve applications.
func (m *Move) Check(ctx context.Context, proxies []Server, o CompareOptions) error {
	if err := m.require("a check", moveplan.Planned, moveplan.Copying, moveplan.Switched); err != nil {
		return err
	}
	if err := m.requireQuorumReads(ctx); err != nil {
		return err
	}
	for _, proxy := range proxies {
		o.Proxy = &proxy
		if err := m.with(ctx, o, m.checkProxy); err != nil {
			return err
		}
	}
	if m.State.Stage != moveplan.Planned {
		return nil
	}
	return m.with(ctx, o, func(ctx context.Context, c *comparison) error {
		if err := c.limitExtra(ctx); err != nil {
			return err
		}
		if err := m.enter(ctx, moveplan.Copying); err != nil {
			return err
		}
		return c.dropCachedStage(ctx) // that of an earlier move
	})
}

// Switch puts Kai in charge once it has every acknowledged write. It repairs through o.Proxy.
func (m *Move) Switch(ctx context.Context, o CompareOptions) error {
	if m.State.Stage == moveplan.Switched {
		return m.requireNoBypass(ctx, o)
	}
	if err := m.require("a switch", moveplan.Copying, moveplan.Switching); err != nil {
		return err
	}
	if err := m.requireQuorumReads(ctx); err != nil {
		return err
	}
	if err := m.with(ctx, o, m.checkProxy); err != nil {
		return err
	}
	return m.with(ctx, o, m.handOver)
}

func (m *Move) handOver(ctx context.Context, c *comparison) error {
	if err := c.limitExtra(ctx); err != nil {
		return err
	}
	if err := m.enter(ctx, moveplan.Switching); err != nil {
		return err
	}
	if err := c.catchUp(ctx); err != nil {
		if failed := m.enter(context.WithoutCancel(ctx), moveplan.Copying); failed != nil {
			return errors.Join(err, failed)
		}
		return fmt.Errorf("memcached stays in charge: %w", err)
	}
	return m.enter(ctx, moveplan.Switched)
}

// catchUp keeps the proxies from acknowledging writes that Kai lacks, and then repairs the earlier ones.
func (c *comparison) catchUp(ctx context.Context) error {
	if err := c.dropCachedStage(ctx); err != nil {
		return err
	}
	if err := c.compareAll(ctx); err != nil {
		return err
	}
	if c.counts.Different > 0 {
		return fmt.Errorf("%d of the keys could not be repaired; check that all clients use the proxies, and that "+
			"KAI_MAX_VALUE_BYTES is at least memcached's -I", c.counts.Different)
	}
	return c.placeMarks(ctx)
}

// Finish ends the copies to memcached. With force, it does not read the sources.
func (m *Move) Finish(ctx context.Context, o CompareOptions, force bool) error {
	if err := m.require("finishing", moveplan.Switched, moveplan.Finished); err != nil {
		return err
	}
	if m.State.Stage == moveplan.Switched && !force {
		if err := m.requireNoBypass(ctx, o); err != nil {
			return err
		}
	}
	return m.enter(ctx, moveplan.Finished)
}

// requireNoBypass fails if memcached has a record that Kai lacks although it is in charge.
func (m *Move) requireNoBypass(ctx context.Context, o CompareOptions) error {
	o.Proxy = nil // a repair would erase that record
	err := m.with(ctx, o, func(ctx context.Context, c *comparison) error {
		if err := c.compareRetained(ctx); err != nil || c.counts.Different == 0 {
			return err
		}
		return fmt.Errorf("memcached differs in %d of its keys, because a client has bypassed the proxies or a write "+
			"has failed; point all clients at the proxies, and write or delete these keys there", c.counts.Different)
	})
	if err != nil {
		return fmt.Errorf("%w; to keep Kai's records and give up what only memcached has, run kai move finish --force",
			err)
	}
	return nil
}

func (m *Move) require(step string, stages ...moveplan.Stage) error {
	if !slices.Contains(stages, m.State.Stage) {
		return wrongStage(step, m.State.Stage)
	}
	return nil
}

// with calls do with connections to the plan's servers.
func (m *Move) with(ctx context.Context, o CompareOptions, do func(context.Context, *comparison) error) error {
	var sources []Server
	for _, addr := range m.State.Sources {
		sources = append(sources, Server{Addr: addr, Timeout: m.kai.server.Timeout, IsSource: true})
	}
	c := &comparison{CompareOptions: o}
	defer c.disconnect()
	if err := c.greet(ctx, m.kai.server, sources); err != nil {
		return err
	}
	return do(ctx, c)
}

// enter stores a stage, unless the state has been written since this command read it.
func (m *Move) enter(ctx context.Context, stage moveplan.Stage) error {
	next, condition := m.State.At(stage), "C"+m.token
	if m.token == "" {
		condition = "ME"
	}
	err := m.kai.server.once(ctx, func(c *conn) error {
		value := next.Encode()
		line, err := c.ask("ms %s %d %s c\r\n%s", moveplan.StateKey, len(value), condition, value)
		if err != nil {
			return err
		}
		switch word, token, _ := strings.Cut(string(line), " c"); word {
		case "HD":
			m.State, m.token = next, token
			return nil
		case "EX", "NF", "NS":
			return errors.New("another command has changed the move")
		}
		return &ReplyError{string(line)}
	})
	if err != nil {
		return fmt.Errorf("cannot enter the stage %q: %w; see kai move status", stage, err)
	}
	return nil
}

// dropCachedStage makes the proxies read the stage from Kai.
func (c *comparison) dropCachedStage(ctx context.Context) error {
	return c.deleteFromSources(ctx, moveplan.CacheKey)
}

func (c *comparison) deleteFromSources(ctx context.Context, key string) error {
	for _, source := range c.sources {
		if err := source.server.Delete(ctx, []byte(key)); err != nil && !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return nil
}

package datactl

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"kai/node/internal/cli/moveplan"
	"kai/node/record"
)

// Back puts memcached in charge again, unless it has lost too many keys, or lacks a write that Kai has acknowledged.
func (m *Move) Back(ctx context.Context, o CompareOptions) error {
	if err := m.require("going back", moveplan.Copying, moveplan.Switching, moveplan.Switched); err != nil {
		return err
	}
	if m.State.Stage == moveplan.Switched {
		o.Proxy = nil // a repair would erase what clients have written to memcached alone
		if err := m.with(ctx, o, m.requireNothingNewer); err != nil {
			return err
		}
	}
	return m.enter(ctx, moveplan.Copying)
}

func (m *Move) requireNothingNewer(ctx context.Context, c *comparison) error {
	if err := c.limitExtra(ctx); err != nil {
		return err
	}
	b := &backCheck{comparison: c, switched: tokenNumber(m.token)}
	c.narrow = b.undone
	if err := c.compareRetained(ctx); err != nil {
		return err
	}
	if err := c.walk(ctx, c.target.server, b.inspectUncopied); err != nil {
		return err
	}
	if c.counts.Different > 0 {
		return fmt.Errorf("going back is refused, because it could undo Kai's last write to %d of the keys: a client "+
			"has bypassed the proxies, or a write has failed; point all clients at the proxies, and write or delete "+
			"these keys there, or stay with Kai; see docs/moving-in.md#going-back", c.counts.Different)
	}
	return nil
}

// placeMarks has the proxy create the mark in each source. One with the configuration of release 0.6.0 creates none,
// which is right, because it would not rewrite them. The reply does not matter: a missing mark proves nothing.
func (c *comparison) placeMarks(ctx context.Context) error {
	if err := c.deleteFromSources(ctx, moveplan.MarkKey); err != nil {
		return err
	}
	return c.proxy.retry(ctx, func() error {
		_, err := c.proxy.ask("mg %s Pkai-move", moveplan.MarkKey)
		return err
	})
}

// backCheck finds the writes that going back would undo. moveplan's DESIGN.md explains the evidence.
type backCheck struct {
	*comparison
	// switched is the token that Kai gave to the switch.
	switched uint64
}

// marks is what the sources show of the proxies' last writes.
type marks struct {
	// tokens has the cas token of each source's mark, or 0 if it has none.
	tokens []uint64
	// latest is the Unix time of the newest mark.
	latest  int64
	evicted bool
}

func (b *backCheck) readMarks(ctx context.Context) (m marks, err error) {
	for _, source := range b.sources {
		err := source.retry(ctx, func() error {
			t, err := source.readTraits()
			m.evicted = m.evicted || t.hasEvicted
			return err
		})
		if err != nil {
			return m, err
		}
		states, err := source.observe(ctx, [][]byte{[]byte(moveplan.MarkKey)}, false)
		if err != nil {
			return m, err
		}
		m.tokens = append(m.tokens, tokenNumber(states[0].token))
		m.latest = max(m.latest, int64(states[0].flags))
	}
	return m, nil
}

// precede reports whether Kai's record was written after all marks. Kai's tokens contain the time.
func (m marks) precede(inKai state) bool {
	return inKai.exists() && record.Stamp(tokenNumber(inKai.token)).Time().Unix() > m.latest+clockNoise
}

// newerInMemcached reports whether memcached has stored a key since the proxies' last write, and Kai has not.
func (m marks) newerInMemcached(s *suspect) bool {
	o := s.originals[len(s.originals)-1]
	mark := m.tokens[o.source]
	return s.kind != Ambiguous && mark != 0 && tokenNumber(o.token) > mark && !m.precede(s.lastCopy())
}

// neverCopied reports whether a record that only Kai has cannot be one that memcached has lost.
func (b *backCheck) neverCopied(m marks, inKai state) bool {
	if slices.Contains(m.tokens, 0) { // as after a restart
		return false
	}
	if tokenNumber(inKai.token) <= b.switched {
		return false
	}
	return m.precede(inKai) || !m.evicted
}

// undone returns those of the differing keys in which going back could undo a write.
func (b *backCheck) undone(ctx context.Context, different []*suspect) ([]*suspect, error) {
	m, err := b.readMarks(ctx) // after the records, so that the marks cover every copy among them
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(different, func(s *suspect) bool {
		if !s.originals[len(s.originals)-1].exists() {
			return !b.neverCopied(m, s.lastCopy())
		}
		return m.newerInMemcached(s)
	}), nil
}

// inspectUncopied is inspectExtra without the keys that memcached may have evicted, of which there can be millions.
func (b *backCheck) inspectUncopied(ctx context.Context, keys [][]byte) error {
	keys, err := b.absentFromSources(ctx, keys)
	if err != nil || len(keys) == 0 {
		return err
	}
	states, err := b.target.observe(ctx, keys, false)
	if err != nil {
		return err
	}
	m, err := b.readMarks(ctx)
	if err != nil {
		return err
	}
	var uncopied [][]byte
	for i, inKai := range states {
		if b.neverCopied(m, inKai) {
			uncopied = append(uncopied, keys[i])
		}
	}
	return b.inspect(ctx, uncopied)
}

// tokenNumber returns 0 for the empty token of an absent key.
func tokenNumber(token string) uint64 {
	n, _ := strconv.ParseUint(token, 10, 64) // a syntax error gives 0
	return n
}

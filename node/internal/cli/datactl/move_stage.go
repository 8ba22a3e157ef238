package datactl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"kai/node/internal/cli/moveplan"
)

// movedKey ends a move whose proxies have the configuration from the manual of release 0.5.0.
const movedKey = "kai-has-moved"

// nextSteps says what to do in each stage.
var nextSteps = map[moveplan.Stage]string{
	"":                 "run kai move plan",
	moveplan.Planned:   "start the proxies, and run kai move check",
	moveplan.Copying:   "point all clients at the proxies, run kai import --missing, and then kai move switch",
	moveplan.Switching: "wait for kai move switch; if it was killed, run it again, or kai move back",
	moveplan.Switched:  "run kai move finish, or kai move back",
	moveplan.Finished: "point the clients at Kai, stop the proxies and memcached, and only then delete the key " +
		moveplan.StateKey,
}

// NextStep says what the operator does in a stage.
func NextStep(stage moveplan.Stage) string { return nextSteps[stage] }

func wrongStage(step string, stage moveplan.Stage) error {
	if stage == "" {
		return fmt.Errorf("%s is refused, because the cluster has no move; %s", step, NextStep(stage))
	}
	return fmt.Errorf("%s is refused in the stage %q; %s", step, stage, NextStep(stage))
}

func isMoveKey(key []byte) bool { return bytes.HasPrefix(key, []byte(moveplan.KeyPrefix)) }

// getWithToken returns a key's value and cas token, which is empty after a miss. It works with every release.
func (c *conn) getWithToken(ctx context.Context, key string) (value, token string, err error) {
	err = c.retry(ctx, func() error {
		value, token = "", ""
		line, err := c.ask("gets %s", key)
		if err != nil || string(line) == "END" {
			return err
		}
		words := bytes.Fields(line)
		if len(words) != 5 || string(words[0]) != "VALUE" {
			return &ReplyError{string(line)}
		}
		token = string(words[4])
		block, err := c.block(line, words[3])
		if err == nil {
			value = string(block)
			_, err = c.line() // END
		}
		return err
	})
	return value, token, err
}

// moveState returns the state of the cluster's move, and its cas token. Both are empty if there is none.
func (c *conn) moveState(ctx context.Context) (moveplan.State, string, error) {
	value, token, err := c.getWithToken(ctx, moveplan.StateKey)
	if err != nil || token == "" {
		return moveplan.State{}, "", err
	}
	s, err := moveplan.Decode(value)
	return s, token, err
}

// visibleMove is moveState for commands that also run outside a move. A user who is confined to other keys has no
// part in one, because proxies do not log in.
func (c *conn) visibleMove(ctx context.Context) (moveplan.State, error) {
	s, _, err := c.moveState(ctx)
	if errors.Is(err, ErrDenied) {
		return moveplan.State{}, nil
	}
	return s, err
}

// admitImport refuses an import from memcached, or from its dump, that could undo a write. It reports whether a move is
// under way.
func (c *conn) admitImport(ctx context.Context, o ImportOptions) (moving bool, err error) {
	s, err := c.visibleMove(ctx)
	switch {
	case err != nil:
		return false, err
	case s.Stage == moveplan.Copying && (!o.Missing || o.DropExpiry):
		return true, errors.New("proxies are copying newer values to the cluster; use --missing, without --drop-expiry")
	case s.Stage == moveplan.Copying && o.From.isMemcached() && !slices.Contains(s.Sources, o.From.Addr):
		return true, fmt.Errorf("%s is not a source of the move, which has %s; import it after the move",
			o.From.Addr, strings.Join(s.Sources, ", "))
	case s.Stage == moveplan.Copying:
		return true, nil
	case s.Stage.Begun():
		return true, wrongStage("an import from memcached could bring deleted keys back, and", s.Stage)
	}
	_, token, err := c.getWithToken(ctx, movedKey)
	switch {
	case errors.Is(err, ErrDenied):
		return false, nil
	case token != "":
		return false, fmt.Errorf("the key %s says that memcached is out of date, so an import could bring deleted "+
			"keys back; to import another server, stop the proxies and delete that key", movedKey)
	}
	return false, err
}

// admit refuses a comparison that does not suit the cluster's move, and returns the stage.
func (c *comparison) admit(ctx context.Context) (moveplan.Stage, error) {
	s, err := c.target.visibleMove(ctx)
	if err != nil || s.Stage == "" {
		return "", err
	}
	if c.proxy != nil && s.Stage != moveplan.Copying {
		return "", wrongStage("a repair", s.Stage)
	}
	for _, addr := range s.Sources {
		if !slices.ContainsFunc(c.sources, func(source *conn) bool { return source.server.Addr == addr }) {
			return "", fmt.Errorf("a source of the move is missing; add --from-memcached %s", addr)
		}
	}
	return s.Stage, nil
}

//go:build linux

package e2e

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// keyLedger records what each key may hold after overwrites and deletions, some of which had no definite reply.
// It is for one goroutine.
type keyLedger struct {
	keys   map[string]keyState
	writes int      // numbers the values
	wrong  []string // replies to writes that contradicted the ledger
}

// keyValue identifies a value. The zero keyValue means that the key is absent.
type keyValue struct{ write, size int }

// text is the value's bytes. Each part of them identifies the key and the write.
func (v keyValue) text(key string) string {
	unit := fmt.Sprintf("%s#%d ", key, v.write)
	return strings.Repeat(unit, v.size/len(unit)+1)
}

type keyState struct {
	acknowledged keyValue
	uncertain    []keyValue // writes with an unknown outcome, which may take effect at any time
}

func (s keyState) possible() []keyValue { return append([]keyValue{s.acknowledged}, s.uncertain...) }

// keyChange is a set of about size bytes, a delete or a touch.
type keyChange struct {
	verb, key string
	size      int
}

func newKeyLedger() *keyLedger { return &keyLedger{keys: map[string]keyState{}} }

// clone returns the ledger for a copy of the data.
func (l *keyLedger) clone() *keyLedger {
	return &keyLedger{keys: maps.Clone(l.keys), writes: l.writes, wrong: slices.Clone(l.wrong)}
}

// write sends changes of distinct keys through n, in pipelines of the given depth. It ends after the first pipeline in
// which a change was not acknowledged, and returns the reason.
func (l *keyLedger) write(n *node, depth int, changes []keyChange) error {
	cl, err := dial(n.client())
	if err != nil {
		return err
	}
	defer cl.close()
	for batch := range slices.Chunk(changes, depth) {
		commands, values := make([]command, len(batch)), make([]keyValue, len(batch))
		for i, change := range batch {
			commands[i] = command{verb: change.verb, key: change.key}
			if change.verb == "set" {
				l.writes++
				values[i] = keyValue{l.writes, change.size}
				commands[i].value = values[i].text(change.key)
			}
		}
		for i, r := range cl.pipeline(commands) {
			l.record(commands[i], values[i], r)
			if r.fate != definite {
				err = fmt.Errorf("%s %s: %s", commands[i].verb, commands[i].key, r.why)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *keyLedger) record(q command, value keyValue, r reply) {
	state := l.keys[q.key]
	if r.word == "NOT_FOUND" && !slices.Contains(state.possible(), keyValue{}) {
		l.wrong = append(l.wrong, fmt.Sprintf("%s %s: NOT_FOUND", q.verb, q.key))
	}
	switch {
	case q.verb == "touch" || r.fate == notApplied:
	case r.fate == definite:
		state.acknowledged = value
	default:
		state.uncertain = append(slices.Clip(state.uncertain), value)
	}
	l.keys[q.key] = state
}

// pipeline sends commands at once, and returns a reply for each. Once the connection breaks, their fate is unknown.
func (c *client) pipeline(commands []command) []reply {
	var request strings.Builder
	for _, q := range commands {
		request.WriteString(q.wire())
	}
	const silence = 20 * time.Second
	err := c.nc.SetDeadline(time.Now().Add(silence))
	if err == nil {
		_, err = io.WriteString(c.nc, request.String())
	}
	replies := make([]reply, len(commands))
	for i, q := range commands {
		var line string
		if err == nil {
			err = c.nc.SetDeadline(time.Now().Add(silence))
		}
		if err == nil {
			line, err = c.line()
		}
		if replies[i] = q.judge(line); err == nil && strings.HasPrefix(line, "VALUE ") {
			replies[i], err = c.block(q, line)
		}
		if err != nil {
			replies[i] = reply{fate: unknown, why: err.Error()}
		}
	}
	if err != nil {
		c.close() // a late reply must not pass for that of a later command
	}
	return replies
}

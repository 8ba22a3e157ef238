//go:build linux

package judge

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"kai/node/internal/test/rig"
)

// Ledger records what each key may hold after overwrites and deletions, some of which had no definite reply.
// Inserted and Count are safe for concurrent use. The zero Ledger is empty.
type Ledger struct {
	Keys   map[string]keyState
	Writes int      // numbers the values
	wrong  []string // replies to writes that contradicted the ledger

	mu    sync.Mutex // held while a reply is recorded
	fates [rig.Senseless + 1]int
}

// keyValue identifies a value. The zero keyValue means that the key is absent.
type keyValue struct{ Write, Size int }

// text is the value's bytes. Each part of them identifies the key and the write.
func (v keyValue) text(key string) string {
	if v == inserted {
		return ValueOf(key)
	}
	unit := fmt.Sprintf("%s#%d ", key, v.Write)
	return strings.Repeat(unit, v.Size/len(unit)+1)
}

type keyState struct {
	Acknowledged keyValue
	uncertain    []keyValue // writes with an unknown outcome, which may take effect at any time
}

func (s keyState) possible() []keyValue { return append([]keyValue{s.Acknowledged}, s.uncertain...) }

// Change is a set of about size bytes, a delete or a touch.
type Change struct {
	Verb, Key string
	Size      int
}

// Count returns how many writes have had that fate.
func (l *Ledger) Count(f rig.Fate) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fates[f]
}

// Clone returns the ledger for a copy of the data.
func (l *Ledger) Clone() *Ledger {
	return &Ledger{Keys: maps.Clone(l.Keys), Writes: l.Writes, wrong: slices.Clone(l.wrong)}
}

// Write sends changes of distinct keys through n, in pipelines of the given depth. It ends after the first pipeline in
// which a change was not acknowledged, and returns the reason.
func (l *Ledger) Write(n *rig.Node, depth int, changes []Change) error {
	cl, err := rig.Dial(n.Client())
	if err != nil {
		return err
	}
	defer cl.Close()
	for batch := range slices.Chunk(changes, depth) {
		commands, values := make([]rig.Command, len(batch)), make([]keyValue, len(batch))
		for i, change := range batch {
			commands[i] = rig.Command{Verb: change.Verb, Key: change.Key}
			if change.Verb == "set" {
				l.Writes++
				values[i] = keyValue{l.Writes, change.Size}
				commands[i].Value = values[i].text(change.Key)
			}
		}
		for i, r := range cl.Pipeline(commands) {
			l.record(commands[i], values[i], r)
			if r.Fate != rig.Definite {
				err = fmt.Errorf("%s %s: %s", commands[i].Verb, commands[i].Key, r.Why)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (l *Ledger) record(q rig.Command, value keyValue, r rig.Reply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.Keys == nil {
		l.Keys = map[string]keyState{}
	}
	l.fates[r.Fate]++
	state := l.Keys[q.Key]
	if r.Word == "NOT_FOUND" && !slices.Contains(state.possible(), keyValue{}) {
		l.wrong = append(l.wrong, fmt.Sprintf("%s %s: NOT_FOUND", q.Verb, q.Key))
	}
	switch {
	case q.Verb == "touch" || r.Fate == rig.NotApplied:
	case r.Fate == rig.Definite:
		state.Acknowledged = value
	default:
		state.uncertain = append(slices.Clip(state.uncertain), value)
	}
	l.Keys[q.Key] = state
}

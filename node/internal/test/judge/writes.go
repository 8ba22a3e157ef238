//go:build linux

package judge

import (
	"fmt"
	"slices"
	"strings"

	"kai/node/internal/test/rig"
)

// Value identifies a value that Write has set. The zero Value means that the key is absent.
type Value struct{ Write, Size int }

// text is the value's bytes. Each part of them identifies the key and the write.
func (v Value) text(key string) string {
	unit := fmt.Sprintf("%s#%d ", key, v.Write)
	return strings.Repeat(unit, v.Size/len(unit)+1)
}

// Acknowledged returns the value of the key's last acknowledged Write, and whether any command has named the key.
func (l *Ledger) Acknowledged(key string) (v Value, known bool) {
	all, known := l.keys[key]
	for _, a := range all {
		if a.Kind == Wrote && a.Fate == rig.Definite {
			v = a.made
		}
	}
	return v, known
}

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

// Clone returns what Write has recorded, for a copy of the data.
func (l *Ledger) Clone() *Ledger {
	keys := make(map[string][]Access, len(l.keys))
	for key, all := range l.keys {
		keys[key] = slices.Clip(all)
	}
	return &Ledger{Writes: l.Writes, keys: keys, steps: l.steps, wrong: slices.Clone(l.wrong)}
}

// Write sends changes of distinct keys through n, in pipelines of the given depth. It ends after the first pipeline in
// which a change was not acknowledged, and returns the reason.
func (l *Ledger) Write(n *rig.Node, depth int, changes []Change) error {
	cl, err := rig.Dial(n.Client())
	if err != nil {
		return err
	}
	defer cl.Close()
	return l.write(cl, depth, changes)
}

// Rewrite is Write for keys whose reads have just failed. A node replaces their values only for a connection that has
// read them since.
func (l *Ledger) Rewrite(n *rig.Node, depth int, changes []Change) error {
	cl, err := rig.Dial(n.Client())
	if err != nil {
		return err
	}
	defer cl.Close()
	for _, change := range changes {
		if r, _ := cl.Do(rig.Command{Verb: "get", Key: change.Key}); r.Fate != rig.Definite {
			return fmt.Errorf("get %s: %s", change.Key, r.Why)
		}
	}
	return l.write(cl, depth, changes)
}

func (l *Ledger) write(cl *rig.Client, depth int, changes []Change) (err error) {
	for batch := range slices.Chunk(changes, depth) {
		commands, values := make([]rig.Command, len(batch)), make([]Value, len(batch))
		for i, change := range batch {
			commands[i] = rig.Command{Verb: change.Verb, Key: change.Key}
			if change.Verb == "set" {
				l.Writes++
				values[i] = Value{l.Writes, change.Size}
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

// record adds a command that follows all earlier ones of its key.
func (l *Ledger) record(q rig.Command, value Value, r rig.Reply) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fates[r.Fate]++
	if r.Word == "NOT_FOUND" && l.objection(q.Key, Absent) != "" {
		l.wrong = append(l.wrong, fmt.Sprintf("%s %s: NOT_FOUND", q.Verb, q.Key))
	}
	l.steps++
	a := Access{Kind: Wrote, Call: l.steps, Return: l.steps, Fate: r.Fate, By: q.Verb, made: value}
	switch q.Verb {
	case "set":
		a.Value = ValueID(q.Value)
	case "touch":
		a.Kind = Touched
	}
	l.add(q.Key, a)
}

// objection says why a read that follows all commands may not return the value with that ID. It is empty if it may.
func (l *Ledger) objection(key, value string) string {
	_, why := l.judgeRead(l.history(key), Access{Kind: ReadCopy, Call: l.steps + 1, Return: l.steps + 1, Value: value})
	return why
}

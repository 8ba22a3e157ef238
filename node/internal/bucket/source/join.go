package source

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"kai/backup"
	"kai/node/record"
)

// valueID names the whole record from which touches take their value. The record's checksum only confirms the result:
// a client can make the checksums of two values collide.
type valueID struct {
	log       int
	node, key string
	backup.ValueRef
}

// touch is a logged state without its value.
type touch struct {
	state
	from *object
	keys map[string]state // the newest whole states of its partition
}

// addTouch keeps the newest touch of each value. Those of a key's other values stay too, in case that one is lost.
func (p pass) addTouch(o *object, r backup.LogRecord, keys map[string]state) {
	id := valueID{o.log, o.Node, string(r.Key), r.Ref}
	if known, ok := p.touches[id]; !ok || older(known.enc, r.Value) {
		p.touches[id] = touch{state{slices.Clone(r.Value), o.log}, o, keys}
	}
}

// join gives the touches of a pass their values, unless newer states have replaced them.
func (m *merge) join(ctx context.Context, p pass) error {
	// The value is nearly always that of the key's newest whole state, which spares a download.
	for id, t := range p.touches {
		if whole := t.keys[id.key]; whole.log == t.log && record.PeekBallot(whole.enc) == id.Ballot {
			t.complete(id, whole.enc)
		}
	}
	maps.DeleteFunc(p.touches, settled)
	if err := m.fetchValues(ctx, p); err != nil {
		return err
	}
	maps.DeleteFunc(p.touches, settled)
	for id, t := range p.touches {
		holder := id.Name(t.from.Name)
		err := fmt.Errorf("%s: %w: a touched record has its value in %s, which is missing or does not hold it",
			t.from.Name, backup.ErrDamaged, holder)
		switch {
		case m.inTail(t.from):
			return &DamagedTail{err}
		case t.from.Incomplete:
		case m.partial:
			m.addFaults(backup.Fault{Object: holder, Partition: -1, Err: err})
		default:
			return err
		}
	}
	return nil
}

// fetchValues reads the objects that the touches refer to, which need not be among the Reader's.
func (m *merge) fetchValues(ctx context.Context, p pass) error {
	logs := map[string]int{}
	for id, t := range p.touches {
		logs[id.Name(t.from.Name)] = t.log
	}
	var objects []object
	for _, name := range slices.Sorted(maps.Keys(logs)) {
		named := Object{LogObject: backup.LogObject{Name: name}}
		objects = append(objects, object{Object: named, log: logs[name], referenced: true})
	}
	objects, err := m.open(ctx, objects)
	if err != nil {
		return err
	}
	return m.readRecords(ctx, p, objects, func(o *object, r backup.LogRecord) error {
		ref := backup.ValueRef{Object: o.Time.UnixNano(), Ballot: record.PeekBallot(r.Value)}
		id := valueID{o.log, o.Node, string(r.Key), ref}
		if t, ok := p.touches[id]; ok && r.Whole() {
			m.mu.Lock()
			defer m.mu.Unlock()
			t.complete(id, r.Value)
		}
		return nil
	})
}

// complete makes the touch its key's newest state, with the value of whole, if it is newer and the result is valid.
func (t touch) complete(id valueID, whole []byte) {
	if settled(id, t) {
		return
	}
	if enc := slices.Concat(t.enc, whole[record.HeadLen(whole):]); record.Check([]byte(id.key), enc) == nil {
		t.keys[id.key] = state{enc, t.log}
	}
}

// settled reports whether the key has a whole state that is at least as new as the touch.
func settled(id valueID, t touch) bool {
	known, ok := t.keys[id.key]
	return ok && !replaces(t.state, known)
}

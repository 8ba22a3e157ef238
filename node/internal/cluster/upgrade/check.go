package upgrade

import (
	"fmt"
	"reflect"
	"slices"
	"sync"

	"kai/node/internal/base/invariant"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Need is the cluster version that a request needs.
type Need struct {
	Version Version
	// Reason is the part of the request that needs it. It is empty for V1.
	Reason string
}

// Needs returns the highest version that needs.go declares for a part of q. The error names a part without a
// declaration. It finds the fields by reflection, so that it cannot miss a new one, and is too slow for a release.
func Needs(q *message.Request) (need Need, err error) {
	need.Version = V1
	add := func(v Version, format string, args ...any) {
		if v == 0 {
			err = fmt.Errorf("no cluster version is declared for %s; add it to upgrade/needs.go",
				fmt.Sprintf(format, args...))
		} else if v > need.Version {
			need = Need{v, fmt.Sprintf(format, args...)}
		}
	}
	add(kindNeeds[q.Kind], "the request %v", q.Kind)
	for _, f := range gatedFields() {
		value := reflect.ValueOf(q).Elem().FieldByIndex(f.Index)
		if value.IsZero() || value.Kind() == reflect.Slice && value.Len() == 0 {
			continue
		}
		if use := newestFeature(q, f.Name); use != nil {
			add(use.version, "%s in the request %v", use.name, q.Kind)
		} else {
			add(0, "this use of %s in the request %v", f.Name, q.Kind)
		}
	}
	if q.Kind != message.Mutate {
		return need, err
	}
	add(operationNeeds[q.Op.Kind], "the operation %v", q.Op.Kind)
	for mode := record.Mode(1); mode != 0; mode <<= 1 {
		if q.Op.Mode&mode != 0 {
			add(modeNeeds[mode], "the mode %#x of the operation %v", mode, q.Op.Kind)
		}
	}
	return need, err
}

// gatedFields returns the fields of message.Request that a feature must declare.
var gatedFields = sync.OnceValue(func() []reflect.StructField {
	return slices.DeleteFunc(reflect.VisibleFields(reflect.TypeFor[message.Request]()),
		func(f reflect.StructField) bool { return slices.Contains(ungated, f.Name) })
})

// newestFeature returns the feature of the highest version that q has in a field, or nil.
func newestFeature(q *message.Request, field string) (newest *feature) {
	for i := range features {
		f := &features[i]
		has := f.field == field && slices.Contains(f.kinds, q.Kind) && (f.is == nil || f.is(q))
		if has && (newest == nil || f.version > newest.version) {
			newest = f
		}
	}
	return newest
}

// CheckSent asserts that this node may send q to another one. Only the simulators' build calls it.
//
// The bound is not the current version. That may fall between a gate and the request that it has let through. And a
// node that has yet to learn a version still does its part in a peer's request: it votes if an Accept has origins.
func (t *Tracker) CheckSent(q *message.Request) {
	need, err := Needs(q)
	invariant.Check(err == nil, "upgrade: %v", err)
	if seen := max(Oldest, Version(t.seen.Load())); need.Version > seen {
		invariant.Check(false, "upgrade: a node at cluster version %d sends %s, which needs version %d",
			seen, need.Reason, need.Version)
	}
}

// NoteReceived takes a peer's request as evidence of the version that it needs. Only the simulators' build calls it.
func (t *Tracker) NoteReceived(q *message.Request) {
	need, _ := Needs(q) // its sender has reported any error
	t.see(need.Version)
}

// see raises the bound of CheckSent to v.
func (t *Tracker) see(v Version) {
	for {
		old := t.seen.Load()
		if old >= uint32(v) || t.seen.CompareAndSwap(old, uint32(v)) {
			return
		}
	}
}

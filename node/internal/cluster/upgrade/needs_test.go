package upgrade

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

func TestEverythingDeclaresAVersion(t *testing.T) {
	require := func(v Version, what string, which any) {
		if v < V1 || v > Latest {
			t.Errorf("the %s %v has the cluster version %d: declare one in needs.go", what, which, v)
		}
	}
	for n := range 256 {
		if kind := message.Kind(n); n != 0 && n != int(message.TypeReply) && kind.String() != "unknown" {
			require(kindNeeds[kind], "request", kind)
		}
		if kind := record.OpKind(n); kind.Valid() {
			require(operationNeeds[kind], "operation", kind)
		}
	}
	for mode := record.Mode(1); mode != 0; mode <<= 1 {
		if op := (record.Op{Mode: mode}); op.Valid() {
			require(modeNeeds[mode], "mode", mode)
		}
	}
	for _, f := range gatedFields() {
		if !slices.ContainsFunc(features, func(use feature) bool { return use.field == f.Name }) {
			require(0, "field", f.Name)
		}
	}
	for _, use := range features {
		require(use.version, "feature", use.name)
		if !slices.ContainsFunc(gatedFields(), func(f reflect.StructField) bool { return f.Name == use.field }) {
			t.Errorf("%s is in the field %s, which requests lack or which is ungated", use.name, use.field)
		}
	}
	// Needs does not look into an operation by reflection.
	declared := strings.Fields("Kind Marks Mode NewExpiry Key Value Flags Expiry CAS Delta Token Initial")
	for f := range reflect.TypeFor[record.Op]().Fields() {
		if !slices.Contains(declared, f.Name) {
			t.Errorf("record.Op.%s is new: declare a feature for it in needs.go, then add it to this test", f.Name)
		}
	}
}

func TestNeeds(t *testing.T) {
	some, ballot := []byte{5}, record.Ballot{Epoch: 7}
	touch := message.Request{Kind: message.Accept, Items: some}
	field.SetTouch(&touch, ballot)
	mutate := func(op record.Op) message.Request { return message.Request{Kind: message.Mutate, Op: op} }
	const undeclared = 0
	for name, c := range map[string]struct {
		q    message.Request
		want Version
	}{
		"a read in an era":   {message.Request{Kind: message.Read, Key: some, Era: 1}, V1},
		"an empty buffer":    {message.Request{Kind: message.Accept, Items: some[:0], Origins: some[:0]}, V1},
		"a mode":             {mutate(record.Op{Kind: record.Incr, Mode: record.Vivify}), V2},
		"a token":            {mutate(record.Op{Kind: record.Set, Token: 1}), V2},
		"a backup's read":    {message.Request{Kind: message.Changes, Items: some}, V3},
		"the newest of many": {touch, V4},
		"a kind":             {message.Request{Kind: message.Vote}, V5},

		"a new kind":             {message.Request{Kind: 0x1f}, undeclared},
		"a new operation":        {mutate(record.Op{Kind: 200}), undeclared},
		"a new mode":             {mutate(record.Op{Mode: 1 << 15}), undeclared},
		"a new use of a field":   {message.Request{Kind: message.Prepare, Digest: true}, undeclared},
		"a new mark":             {message.Request{Kind: message.Read, Next: ballot}, undeclared},
		"a new backup operation": {message.Request{Kind: message.Changes, Items: []byte{200}}, undeclared},
	} {
		need, err := Needs(&c.q)
		if (err != nil) != (c.want == undeclared) || err == nil && need.Version != c.want {
			t.Errorf("%s needs %+v (%v), want version %d", name, need, err, c.want)
		}
	}
}

//go:build linux

package e2e

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// keyVerdict is the result of reading every key of a ledger.
type keyVerdict struct {
	right   int
	refused []string // errors, which a faulty disk may cause
	wrong   []string // misses, older or deleted values, and anything else that is never allowed
}

// judge reads every key through n. If n does not listen, or lets requests time out, the other keys count as refused.
func (l *keyLedger) judge(n *node) keyVerdict {
	v := keyVerdict{wrong: l.wrong}
	l.wrong = nil
	keys := slices.Sorted(maps.Keys(l.keys))
	cl, err := dial(n.client())
	if err != nil {
		v.refused = slices.Repeat([]string{err.Error()}, len(keys))
		return v
	}
	defer cl.close()
	for batch := range slices.Chunk(keys, 200) {
		gets := make([]command, len(batch))
		for i, key := range batch {
			gets[i] = command{verb: "get", key: key}
		}
		began, refused := time.Now(), len(v.refused)
		for i, r := range cl.pipeline(gets) {
			v.add(batch[i], l.keys[batch[i]], r)
		}
		if len(v.refused) > refused && time.Since(began) > patience {
			cl.close()
		}
	}
	return v
}

func (v *keyVerdict) add(key string, state keyState, r reply) {
	matches := func(value keyValue) bool {
		if value == (keyValue{}) {
			return r.word == "END"
		}
		return r.value == value.text(key)
	}
	switch {
	case r.fate == notApplied || r.fate == unknown || strings.HasPrefix(r.why, "SERVER_ERROR "):
		v.refused = append(v.refused, key+": "+r.why)
	case r.fate == senseless:
		v.wrong = append(v.wrong, fmt.Sprintf("%s: the reply is %.80q", key, r.why))
	case slices.ContainsFunc(state.possible(), matches):
		v.right++
	case r.word == "END":
		v.wrong = append(v.wrong, key+": a miss")
	case state.acknowledged == keyValue{}:
		v.wrong = append(v.wrong, fmt.Sprintf("%s: deleted, but has %.20q", key, r.value))
	default:
		v.wrong = append(v.wrong, fmt.Sprintf("%s: %.20q instead of write %d", key, r.value, state.acknowledged.write))
	}
}

func (v keyVerdict) String() string {
	first := func(all []string) string {
		if len(all) == 0 {
			return ""
		}
		return " (" + strings.Join(all[:min(len(all), 3)], "; ") + ")"
	}
	return fmt.Sprintf("%d keys are right, %d wrong%s, %d refused%s",
		v.right, len(v.wrong), first(v.wrong), len(v.refused), first(v.refused))
}

func TestKeyVerdict(t *testing.T) {
	older, newer, absent := keyValue{1, 20}, keyValue{2, 20}, keyValue{}
	hit := func(v keyValue) reply { return reply{word: "VALUE", value: v.text("k")} }
	stored, miss := reply{word: "STORED"}, reply{word: "END"}
	for name, c := range map[string]struct {
		verb           string // of the command that follows an acknowledged set of the older value
		reply, read    reply
		wrong, refused int
	}{
		"the newer value":        {"set", stored, hit(newer), 0, 0},
		"an older value":         {"set", stored, hit(older), 1, 0},
		"a miss":                 {"set", stored, miss, 1, 0},
		"a part of the value":    {"set", stored, hit(keyValue{2, 10}), 1, 0},
		"an error":               {"set", stored, reply{fate: senseless, why: "SERVER_ERROR corrupt"}, 0, 1},
		"nonsense":               {"set", stored, reply{fate: senseless, why: "STORED"}, 1, 0},
		"a deletion":             {"delete", reply{word: "DELETED"}, miss, 0, 0},
		"a deleted value":        {"delete", reply{word: "DELETED"}, hit(older), 1, 0},
		"a deletion that misses": {"delete", reply{word: "NOT_FOUND"}, miss, 1, 0},
		"a touch":                {"touch", reply{word: "TOUCHED"}, hit(older), 0, 0},
		"a refused write":        {"set", reply{fate: notApplied}, hit(newer), 1, 0},
		"uncertain, applied":     {"set", reply{fate: unknown}, hit(newer), 0, 0},
		"uncertain, not applied": {"set", reply{fate: unknown}, hit(older), 0, 0},
		"uncertain, but a miss":  {"set", reply{fate: unknown}, miss, 1, 0},
		"an uncertain deletion":  {"delete", reply{fate: unknown}, miss, 0, 0},
	} {
		l, value := newKeyLedger(), absent
		if c.verb == "set" {
			value = newer
		}
		l.record(command{verb: "set", key: "k"}, older, stored)
		l.record(command{verb: c.verb, key: "k"}, value, c.reply)
		v := keyVerdict{wrong: l.wrong}
		v.add("k", l.keys["k"], c.read)
		if len(v.wrong) != c.wrong || len(v.refused) != c.refused {
			t.Errorf("%s: %v; want %d wrong and %d refused", name, v, c.wrong, c.refused)
		}
	}
}

package quorum

import (
	"slices"
	"strings"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

func TestJoinedAppendsKeepTheirResults(t *testing.T) {
	const room = 5 // that the long value leaves
	long := strings.Repeat("v", 1<<20-room)
	add, pre := func(v string) record.Op { return op(record.AppendTo, v) }, op(record.Prepend, "<")
	described := add("d")
	described.Mode = record.Describe
	const yes, no, large = record.Stored, record.NotStored, record.TooLarge
	for name, c := range map[string]struct {
		ops   []record.Op
		want  []record.Status
		value string
	}{
		"absent": {[]record.Op{add("a"), add("b"), set("c")}, []record.Status{no, no, yes}, "c"},
		"mixed": {
			[]record.Op{set("x"), add("a"), add("b"), pre, pre, add("c"), described, add("e")},
			[]record.Status{yes, yes, yes, yes, yes, yes, yes, yes}, "<<xabcde",
		},
		"some fit": {
			[]record.Op{set(long), add("ab"), add("cdef"), add("gh"), add("ij"), add("k")},
			[]record.Status{yes, yes, large, yes, large, yes}, long + "abghk",
		},
	} {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 3, ring.Quorum{N: 3, R: 2, W: 2})
			s, results := r.nodes[1].Session(), make([]record.Result, len(c.ops))
			defer s.Close()
			s.Execute(c.ops, results)
			var have []record.Status
			for i, res := range results {
				have = append(have, res.Status)
				if c.ops[i].Mode == record.Describe && (res.Number != 7 || res.CAS == r.do(0, get()).CAS) {
					t.Errorf("%s: a described append has length %d and token %d", name, res.Number, res.CAS)
				}
			}
			if value := string(r.do(0, get()).Value); !slices.Equal(have, c.want) || value != c.value {
				t.Errorf("%s: results %v, and the value ends in %q", name, have, value[max(len(value)-10, 0):])
			}
		})
	}
}

//go:build linux

package judge

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"

	"kai/node/internal/test/rig"
)

// state is what a memcache server holds of one key. token is 0 until a client has seen it.
type state struct {
	live    bool
	value   string
	token   uint64
	flags   uint32
	expires int64 // 0, or a Unix time that no test reaches
}

// ExpiryStep is the least distance, in seconds, between two expiry times in a history. A read shows the time that is
// left by a node's clock, and no test makes a clock wrong by half as much.
const ExpiryStep = 2 * 24 * 60 * 60

// agrees reports whether a read has shown the state's flags and expiry, as far as it has shown any.
func (s state) agrees(m rig.Metadata) bool {
	sameExpiry := max(m.Expires-s.expires, s.expires-m.Expires) < ExpiryStep/2
	return (!m.HasFlags || m.Flags == s.flags) && (!m.HasExpiry || sameExpiry)
}

// edited returns the state after a command that changes the value, but keeps the flags and the expiry.
func (s state) edited(value string) state {
	s.value, s.token = value, 0
	return s
}

// Memcache is one key of a memcache server as a sequential machine, written from protocol.txt and
// sharing no code with Kai. An operation of unknown fate fits in any state: it may have come to
// nothing, and is then placed at the end of the history, where nobody looks.
func Memcache() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state{} },
		Step: func(s, in, out any) (bool, any) {
			st, q, r := s.(state), in.(rig.Command), out.(rig.Reply)
			want, next := step(st, q)
			switch {
			case r.Fate == rig.Unknown:
				return true, next
			case want.Word != r.Word || want.Value != r.Value || want.Number != r.Number || !st.agrees(r.Metadata):
				return false, s
			case q.Verb == "gets" && r.Word == "VALUE":
				if st.token != 0 && st.token != r.Token {
					return false, s
				}
				next.token = r.Token
			}
			return true, next
		},
		Equal: func(a, b any) bool { return a == b },
		DescribeOperation: func(in, out any) string {
			q, r := in.(rig.Command), out.(rig.Reply)
			return strings.TrimSpace(q.Wire()) + " → " + r.String()
		},
		DescribeState: func(s any) string {
			if st := s.(state); st.live {
				return fmt.Sprintf("%q token %d flags %d expires %d", st.value, st.token, st.flags, st.expires)
			}
			return "absent"
		},
	}
}

// step is the command's reply in a state, and the state after it. The reply of gets lacks the token.
func step(s state, q rig.Command) (rig.Reply, state) {
	word := func(w string) rig.Reply { return rig.Reply{Word: w} }
	put := func(v string) state { return state{live: true, value: v, flags: q.Flags, expires: int64(q.TTL)} }
	switch q.Verb {
	case "get", "gets":
		if !s.live {
			return word("END"), s
		}
		return rig.Reply{Word: "VALUE", Value: s.value}, s
	case "set":
		return word("STORED"), put(q.Value)
	case "add":
		if s.live {
			return word("NOT_STORED"), s
		}
		return word("STORED"), put(q.Value)
	case "replace", "append", "prepend":
		if !s.live {
			return word("NOT_STORED"), s
		}
		return word("STORED"), map[string]state{
			"replace": put(q.Value), "append": s.edited(s.value + q.Value), "prepend": s.edited(q.Value + s.value),
		}[q.Verb]
	case "cas":
		switch {
		case !s.live:
			return word("NOT_FOUND"), s
		case s.token != q.Token:
			// Who has a token has seen it, and the gets that saw it stands before this in any order;
			// so a token nobody has seen is not q's.
			return word("EXISTS"), s
		}
		return word("STORED"), put(q.Value)
	case "incr", "decr":
		return count(s, q)
	case "delete":
		if !s.live {
			return word("NOT_FOUND"), s
		}
		return word("DELETED"), state{}
	case "touch":
		if !s.live {
			return word("NOT_FOUND"), s
		}
		s.expires = int64(q.TTL)
		return word("TOUCHED"), s
	case "failed-cas": // with a token that the model does not know
		if !s.live {
			return word("NOT_FOUND"), s
		}
		return word("EXISTS"), s
	}
	panic("no such verb: " + q.Verb)
}

// count is incr and decr. A number that gets shorter is padded with spaces to its former length.
func count(s state, q rig.Command) (rig.Reply, state) {
	if !s.live {
		return rig.Reply{Word: "NOT_FOUND"}, s
	}
	n, err := strconv.ParseUint(strings.TrimRight(s.value, " "), 10, 64)
	if err != nil {
		return rig.Reply{Word: "NON_NUMERIC"}, s
	}
	if q.Verb == "incr" {
		n += q.Delta
	} else {
		n -= min(n, q.Delta)
	}
	v := fmt.Sprintf("%-*d", len(s.value), n)
	return rig.Reply{Word: "NUMBER", Number: n}, s.edited(v)
}

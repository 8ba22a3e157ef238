//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"
)

// state is what a memcache server holds of one key. token is 0 until a client has seen it.
type state struct {
	live    bool
	value   string
	token   uint64
	flags   uint32
	expires int64 // 0, or a Unix time that no test reaches
}

// expiryStep is the least distance, in seconds, between two expiry times in a history. A read shows the time that is
// left by a node's clock, and no test makes a clock wrong by half as much.
const expiryStep = 2 * 24 * 60 * 60

// agrees reports whether a read has shown the state's flags and expiry, as far as it has shown any.
func (s state) agrees(m metadata) bool {
	sameExpiry := max(m.expires-s.expires, s.expires-m.expires) < expiryStep/2
	return (!m.hasFlags || m.flags == s.flags) && (!m.hasExpiry || sameExpiry)
}

// edited returns the state after a command that changes the value, but keeps the flags and the expiry.
func (s state) edited(value string) state {
	s.value, s.token = value, 0
	return s
}

// memcache is one key of a memcache server as a sequential machine, written from protocol.txt and
// sharing no code with Kai. An operation of unknown fate fits in any state: it may have come to
// nothing, and is then placed at the end of the history, where nobody looks.
func memcache() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state{} },
		Step: func(s, in, out any) (bool, any) {
			st, q, r := s.(state), in.(command), out.(reply)
			want, next := step(st, q)
			switch {
			case r.fate == unknown:
				return true, next
			case want.word != r.word || want.value != r.value || want.number != r.number || !st.agrees(r.metadata):
				return false, s
			case q.verb == "gets" && r.word == "VALUE":
				if st.token != 0 && st.token != r.token {
					return false, s
				}
				next.token = r.token
			}
			return true, next
		},
		Equal: func(a, b any) bool { return a == b },
		DescribeOperation: func(in, out any) string {
			q, r := in.(command), out.(reply)
			return strings.TrimSpace(q.wire()) + " → " + r.String()
		},
		DescribeState: func(s any) string {
			if st := s.(state); st.live {
				return fmt.Sprintf("%q token %d flags %d expires %d", st.value, st.token, st.flags, st.expires)
			}
			return "absent"
		},
	}
}

func (r reply) String() string {
	switch {
	case r.fate != definite:
		return "unknown: " + r.why
	case r.hasExpiry:
		return fmt.Sprintf("%q token %d flags %d expires %d", r.value, r.token, r.flags, r.expires)
	case r.word == "VALUE":
		return fmt.Sprintf("%q token %d flags %d", r.value, r.token, r.flags)
	case r.word == "NUMBER":
		return strconv.FormatUint(r.number, 10)
	}
	return r.word
}

// step is the command's reply in a state, and the state after it. The reply of gets lacks the token.
func step(s state, q command) (reply, state) {
	word := func(w string) reply { return reply{word: w} }
	put := func(v string) state { return state{live: true, value: v, flags: q.flags, expires: int64(q.ttl)} }
	switch q.verb {
	case "get", "gets":
		if !s.live {
			return word("END"), s
		}
		return reply{word: "VALUE", value: s.value}, s
	case "set":
		return word("STORED"), put(q.value)
	case "add":
		if s.live {
			return word("NOT_STORED"), s
		}
		return word("STORED"), put(q.value)
	case "replace", "append", "prepend":
		if !s.live {
			return word("NOT_STORED"), s
		}
		return word("STORED"), map[string]state{
			"replace": put(q.value), "append": s.edited(s.value + q.value), "prepend": s.edited(q.value + s.value),
		}[q.verb]
	case "cas":
		switch {
		case !s.live:
			return word("NOT_FOUND"), s
		case s.token != q.token:
			// Who has a token has seen it, and the gets that saw it stands before this in any order;
			// so a token nobody has seen is not q's.
			return word("EXISTS"), s
		}
		return word("STORED"), put(q.value)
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
		s.expires = int64(q.ttl)
		return word("TOUCHED"), s
	case "failed-cas": // with a token that the model does not know
		if !s.live {
			return word("NOT_FOUND"), s
		}
		return word("EXISTS"), s
	}
	panic("no such verb: " + q.verb)
}

// count is incr and decr. A number that gets shorter is padded with spaces to its former length.
func count(s state, q command) (reply, state) {
	if !s.live {
		return reply{word: "NOT_FOUND"}, s
	}
	n, err := strconv.ParseUint(strings.TrimRight(s.value, " "), 10, 64)
	if err != nil {
		return reply{word: "NON_NUMERIC"}, s
	}
	if q.verb == "incr" {
		n += q.delta
	} else {
		n -= min(n, q.delta)
	}
	v := fmt.Sprintf("%-*d", len(s.value), n)
	return reply{word: "NUMBER", number: n}, s.edited(v)
}

package sim

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"
)

// The model of the meta commands follows memcached's protocol.txt and shares no code with the record package.

const (
	// A value either never expires or expires at soon, which R with the time later finds too close.
	soon, later = 4_000_000_000, 4_100_000_000
	// chosenBelow separates the tokens that clients choose from versions.
	chosenBelow = 1 << 20
)

// metaCommand is one request.
type metaCommand struct {
	verb, key, value string
	// The flags N, T, R, I, x and MA.
	vivify, expires, recache, invalidate, empty, appends bool
	// compare and choose are the tokens of C and E, or 0. basis is the value that the client had when it got compare.
	compare, choose uint64
	basis           string
}

func (c metaCommand) String() string {
	line := c.verb + " " + c.key
	if c.verb == "ms" {
		line += fmt.Sprint(" ", len(c.value))
	}
	line += " c v"
	for _, flag := range []struct {
		on   bool
		text string
	}{
		{c.vivify, " N0"}, {c.recache, fmt.Sprint(" R", later)}, {c.expires, fmt.Sprint(" T", soon)},
		{c.invalidate, " I"}, {c.empty, " x"}, {c.appends, " MA"}, {c.verb == "ma", " J" + c.value},
		{c.compare != 0, fmt.Sprint(" C", c.compare)}, {c.choose != 0, fmt.Sprint(" E", c.choose)},
	} {
		if flag.on {
			line += flag.text
		}
	}
	if c.verb == "ms" {
		line += "\r\n" + c.value
	}
	return line + "\r\n"
}

// metaReply is a reply; its code is empty if the outcome is unknown, and HD in place of VA.
type metaReply struct {
	code, value, marks string
	token              uint64
}

// metaItem is the state of a key. Its token is 0 until a client has seen it.
type metaItem struct {
	live, stale, claimed, expires bool
	value                         string
	token                         uint64
}

var metaModel = porcupine.Model{
	Init: func() any { return metaItem{} },
	Step: func(state, command, reply any) (bool, any) {
		was, c, got := state.(metaItem), command.(metaCommand), reply.(metaReply)
		want, now := was.apply(c)
		if got.code == "" {
			return true, now
		}
		if c.verb == "mg" && was.live && !c.expires && got.marks != want.marks {
			want.marks, now = strings.TrimSuffix(want.marks, "W"), was // a refused claim leaves a plain read
		}
		if want.code == "HD" && c.verb != "md" {
			if now.token == 0 {
				now.token = got.token
			}
			want.token = now.token
		}
		// A token must not let its holder replace a value that it has not seen. Only md x keeps a token.
		blind := c.compare != 0 && c.compare == was.token && c.basis != strings.TrimSpace(was.value) && was.value != ""
		return got == want && !blind, now
	},
}

// apply returns the reply to c, without its token, and the next state.
func (s metaItem) apply(c metaCommand) (metaReply, metaItem) {
	mismatch := s.live && c.compare != 0 && c.compare != s.token
	switch {
	case c.verb == "mg":
		return s.get(c)
	case c.verb == "ms" && mismatch && c.invalidate && !c.appends && s.newerThan(c.compare):
		s.value, s.token, s.stale = c.value, c.choose, true
		return metaReply{code: "HD"}, s
	case mismatch:
		return metaReply{code: "EX"}, s
	case c.verb == "ms":
		return s.set(c)
	case c.verb == "ma" && s.live:
		n, _ := strconv.ParseUint(s.value, 10, 64)
		s.value, s.token = fmt.Sprint(n+1), c.choose
	case c.verb == "ma" && c.vivify:
		s = metaItem{live: true, value: c.value, token: c.choose}
	case !s.live:
		return metaReply{code: "NF"}, s
	case c.verb == "md":
		return metaReply{code: "HD"}, s.remove(c)
	}
	return metaReply{code: "HD", value: s.value}, s
}

// newerThan orders tokens. A version that a client still holds is older than the current one.
func (s metaItem) newerThan(token uint64) bool {
	return s.token == 0 || s.token >= chosenBelow || token < s.token
}

func (s metaItem) get(c metaCommand) (metaReply, metaItem) {
	switch {
	case !s.live && c.vivify:
		s = metaItem{live: true, claimed: true, expires: c.expires, token: c.choose}
		return metaReply{code: "HD", marks: "W"}, s
	case !s.live:
		return metaReply{code: "EN"}, s
	}
	reply := metaReply{code: "HD", value: s.value}
	if s.claimed {
		reply.marks = "Z"
	}
	if s.stale {
		reply.marks += "X"
	}
	if !s.claimed && (s.stale || c.recache && s.expires) {
		reply.marks, s.claimed = reply.marks+"W", true
	}
	s.expires = s.expires || c.expires
	return reply, s
}

func (s metaItem) set(c metaCommand) (metaReply, metaItem) {
	next := metaItem{live: true, value: c.value, token: c.choose, expires: c.expires}
	switch {
	case c.appends && !s.live && !c.vivify:
		return metaReply{code: "NS"}, s
	case c.appends:
		next.value, next.expires = s.value+c.value, s.expires
	case c.compare != 0 && !s.live:
		return metaReply{code: "NF"}, s
	}
	return metaReply{code: "HD"}, next
}

func (s metaItem) remove(c metaCommand) metaItem {
	if !c.empty && !c.invalidate {
		return metaItem{}
	}
	if c.empty {
		s = metaItem{live: true, token: s.token}
	}
	if c.invalidate {
		s.stale, s.claimed = true, false
	}
	if c.invalidate || c.choose != 0 {
		s.token = c.choose
	}
	return s
}

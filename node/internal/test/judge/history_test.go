//go:build linux

package judge

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// said is one line of a story told in order: a command and its reply.
type said struct {
	q rig.Command
	r rig.Reply
}

// tell makes a history of operations that follow each other, but that those of unknown fate never return.
func tell(story []said) *History {
	h := NewHistory()
	id := h.Identity()
	for _, s := range story {
		call := h.Now()
		s.q.Key = "k"
		h.Add(id, s.q, s.r, call)
		if s.r.Fate == rig.Unknown {
			id = h.Identity()
		}
	}
	return h
}

func set(v string) rig.Command          { return rig.Command{Verb: "set", Value: v} }
func app(v string) rig.Command          { return rig.Command{Verb: "append", Value: v} }
func get() rig.Command                  { return rig.Command{Verb: "get"} }
func gets() rig.Command                 { return rig.Command{Verb: "gets"} }
func del() rig.Command                  { return rig.Command{Verb: "delete"} }
func word(w string) rig.Reply           { return rig.Reply{Word: w} }
func lost() rig.Reply                   { return rig.Reply{Fate: rig.Unknown, Why: "connection reset"} }
func refused() rig.Reply                { return rig.Reply{Fate: rig.NotApplied} }
func value(v string) rig.Reply          { return rig.Reply{Word: "VALUE", Value: v} }
func seen(v string, t uint64) rig.Reply { return rig.Reply{Word: "VALUE", Value: v, Token: t} }
func cas(v string, t uint64) rig.Command {
	return rig.Command{Verb: "cas", Value: v, Token: t}
}
func incr(by, to uint64) said {
	return said{rig.Command{Verb: "incr", Delta: by}, rig.Reply{Word: "NUMBER", Number: to}}
}

// TestCheckerRejects tests the test: each of these histories holds one lie, and must be found out.
func TestCheckerRejects(t *testing.T) {
	for name, story := range map[string][]said{
		"lost write":             {{set("1"), word("STORED")}, {get(), word("END")}},
		"stale read":             {{set("1"), word("STORED")}, {set("2"), word("STORED")}, {get(), value("1")}},
		"value from nowhere":     {{set("1"), word("STORED")}, {get(), value("2")}},
		"read goes back":         {{set("1"), word("STORED")}, {set("2"), lost()}, {get(), value("2")}, {get(), value("1")}},
		"refused, yet applied":   {{set("1"), word("STORED")}, {set("2"), refused()}, {get(), value("2")}},
		"applied twice":          {{set("1"), word("STORED")}, {app("2"), lost()}, {get(), value("122")}},
		"counted twice":          {{set("1"), word("STORED")}, incr(1, 3)},
		"deleted, yet there":     {{set("1"), word("STORED")}, {del(), word("DELETED")}, {get(), value("1")}},
		"cas with a stale token": {{set("1"), word("STORED")}, {gets(), seen("1", 7)}, {set("2"), word("STORED")}, {cas("3", 7), word("STORED")}},
		"cas refused its token":  {{set("1"), word("STORED")}, {gets(), seen("1", 7)}, {cas("3", 7), word("EXISTS")}},
		"token changes alone":    {{set("1"), word("STORED")}, {gets(), seen("1", 7)}, {gets(), seen("1", 8)}},
		"token used again":       {{set("1"), word("STORED")}, {gets(), seen("1", 7)}, {set("2"), word("STORED")}, {gets(), seen("2", 7)}},
		"add over a value":       {{set("1"), word("STORED")}, {rig.Command{Verb: "add", Value: "2"}, word("STORED")}},
		"decr below zero":        {{set("10"), word("STORED")}, {rig.Command{Verb: "decr", Delta: 11}, rig.Reply{Word: "NUMBER", Number: 1<<64 - 1}}},
		"pad forgotten":          {{set("10"), word("STORED")}, {rig.Command{Verb: "decr", Delta: 1}, rig.Reply{Word: "NUMBER", Number: 9}}, {get(), value("9")}},
		"nonsense":               {{get(), rig.Reply{Fate: rig.Senseless, Why: "OK"}}},
	} {
		if why, _ := tell(story).illegal(); why == "" {
			t.Errorf("%s: not found out", name)
		}
	}
}

// TestCheckerAccepts: what may happen must not be called a lie.
func TestCheckerAccepts(t *testing.T) {
	for name, story := range map[string][]said{
		"all quiet":               {{get(), word("END")}, {set("1"), word("STORED")}, {get(), value("1")}, {del(), word("DELETED")}, {get(), word("END")}},
		"unknown, not applied":    {{set("1"), word("STORED")}, {set("2"), lost()}, {get(), value("1")}},
		"unknown, applied":        {{set("1"), word("STORED")}, {set("2"), lost()}, {get(), value("2")}},
		"unknown, applied late":   {{set("1"), word("STORED")}, {set("2"), lost()}, {get(), value("1")}, {get(), value("2")}},
		"unknown, over a later":   {{set("1"), lost()}, {set("2"), word("STORED")}, {get(), value("2")}, {get(), value("1")}},
		"refused":                 {{set("1"), word("STORED")}, {set("2"), refused()}, {get(), value("1")}},
		"cas":                     {{set("1"), word("STORED")}, {gets(), seen("1", 7)}, {cas("2", 7), word("STORED")}, {cas("3", 7), word("EXISTS")}},
		"cas, token of a touched": {{set("1"), word("STORED")}, {gets(), seen("1", 7)}, {rig.Command{Verb: "touch"}, word("TOUCHED")}, {cas("2", 7), word("STORED")}},
		"padded":                  {{set("10"), word("STORED")}, {rig.Command{Verb: "decr", Delta: 1}, rig.Reply{Word: "NUMBER", Number: 9}}, {get(), value("9 ")}, incr(91, 100)},
		"text does not count":     {{set("x"), word("STORED")}, {rig.Command{Verb: "incr", Delta: 1}, word("NON_NUMERIC")}},
	} {
		if why, _ := tell(story).illegal(); why != "" {
			t.Errorf("%s: %s", name, why)
		}
	}
	// Nor may the search be endless where many have no reply.
	var many []said
	for i := range 60 {
		many = append(many, said{set(fmt.Sprint(i)), lost()}, said{rig.Command{Verb: "incr", Delta: 1}, lost()}, said{del(), lost()})
	}
	if why, _ := tell(append(many, said{set("x"), word("STORED")}, said{get(), value("x")})).illegal(); why != "" {
		t.Error(why)
	}
}

// TestPicture draws a false history.
func TestPicture(t *testing.T) {
	h := tell([]said{{set("1"), word("STORED")}, {set("2"), lost()}, {get(), value("3")}})
	h.Fault(0, "kill -9 node a")
	_, ops := h.illegal()
	path := h.picture(ops)
	defer os.Remove(path)
	if html, err := os.ReadFile(path); err != nil || !strings.Contains(string(html), "kill -9 node a") {
		t.Errorf("%s: %v", path, err)
	}
}

package datactl

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// laggingNode has three keys. Its own replica lacks one of them, and has an old value of another.
type laggingNode struct {
	knowsBulk, nearest bool
}

func (n *laggingNode) reply(words []string) string {
	switch {
	case words[0] == "stats":
		return "STAT kai_version 1\r\nEND\r\n"
	case words[0] == "lru_crawler":
		return "key=same exp=-1 cas=1\nkey=missed exp=-1 cas=2\nkey=outdated exp=-1 cas=4\n" +
			"key=deleted exp=-1 cas=5\nEND\r\n"
	case words[0] == "kai_bulk" && n.knowsBulk:
		n.nearest = false
		return "OK 0 0\r\n"
	case words[0] != "gets" && words[0] != "mg":
		return "ERROR\r\n"
	case n.nearest:
		if words[0] == "gets" {
			return "VALUE same 0 3 1\r\nnew\r\nVALUE outdated 0 3 3\r\nold\r\nEND\r\n"
		}
		if words[1] == "outdated" {
			return "VA 3 f0 t-1\r\nold\r\n"
		}
		return "EN\r\n"
	case words[0] == "gets":
		return "VALUE same 0 3 1\r\nnew\r\nVALUE missed 0 3 2\r\nnew\r\nVALUE outdated 0 3 4\r\nnew\r\nEND\r\n"
	case words[1] == "deleted":
		return "EN\r\n"
	}
	return "VA 3 f0 t-1\r\nnew\r\n"
}

func TestRecordsNeverRelyOnOneReplica(t *testing.T) {
	const complete = "[missed=new outdated=new same=new]"
	for node, want := range map[laggingNode]string{
		{knowsBulk: true, nearest: true}: complete,
		{nearest: true}:                  "too old",
	} {
		running := node
		var records []string
		err := greet(t, serve(t, running.reply)).Records(t.Context(), "", func(r Record) error {
			records = append(records, fmt.Sprintf("%s=%s", r.Key, r.Value))
			return nil
		})
		got := fmt.Sprint(slices.Sorted(slices.Values(records)))
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%+v: got %s, want %s", node, got, want)
		}
	}
}

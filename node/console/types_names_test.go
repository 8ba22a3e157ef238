package console

import (
	"strings"
	"testing"
)

func TestFindNode(t *testing.T) {
	nodes := []Node{
		{ID: "aa01", Name: "kai-1", Alive: true, PeerAddr: "h:1"},
		{ID: "aa02", Name: "kai-10", Alive: true},
		{ID: "db03", Name: "kai-10"},
		{ID: "cc04", Name: "db", Alive: true},
		{ID: "ee05", Alive: true},
	}
	for text, want := range map[string]string{
		"kai-1": "aa01", "KAI-1": "aa01", "h:1": "aa01", "e": "ee05",
		"kai-10": `2 nodes match "kai-10", so use the ID of one: aa02 (kai-10); db03 (kai-10), which is down`,
		"db":     "2 nodes match", "aa": "2 nodes match", "kai": "no node matches", "": "no node matches",
	} {
		n, err := FindNode(nodes, text)
		got := n.ID
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

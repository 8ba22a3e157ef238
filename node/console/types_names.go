package console

import (
	"fmt"
	"slices"
	"strings"
)

// Label returns a node's ID, or a prefix of it, with the node's name if it has one.
func Label(id, name string) string {
	if name == "" {
		return id
	}
	return id + " (" + name + ")"
}

// FindNode returns the one node that text stands for: a name, an ID prefix or an address. No kind of match takes
// precedence, because the caller may be about to drain the node.
func FindNode(nodes []Node, text string) (Node, error) {
	found := slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool {
		return text == "" || !strings.EqualFold(n.Name, text) && !strings.HasPrefix(n.ID, text) &&
			text != n.PeerAddr && text != n.AdminAddr && text != n.GossipAddr
	})
	switch len(found) {
	case 0:
		return Node{}, fmt.Errorf("no node matches %q: use a name, an ID prefix or an address from kai ring", text)
	case 1:
		return found[0], nil
	}
	var listed []string
	for _, n := range found[:min(len(found), 5)] {
		label := Label(n.ID, n.Name)
		if !n.Alive {
			label += ", which is down"
		}
		listed = append(listed, label)
	}
	if len(found) > len(listed) {
		listed = append(listed, "…")
	}
	return Node{}, fmt.Errorf("%d nodes match %q, so use the ID of one: %s",
		len(found), text, strings.Join(listed, "; "))
}

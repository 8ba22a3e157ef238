package main

import (
	"slices"
	"strings"

	"kai/node/console"
	"kai/node/internal/base/oneline"
)

// maxUnreadyShown bounds the lines with reasons. The table marks all unready nodes.
const maxUnreadyShown = 5

func isUnready(d console.NodeDetail) bool { return d.Report != nil && !d.Report.Ready }

// troubles returns what follows a node's state in its cell. It has no space, because scripts select cells by position.
func (p printer) troubles(n console.Node, details []console.NodeDetail) (text string) {
	if n.Slow {
		text = "," + p.bad("slow")
	}
	switch i := slices.IndexFunc(details, func(d console.NodeDetail) bool { return d.ID == n.ID }); {
	case i < 0:
	case isUnready(details[i]):
		text += "," + p.bad("unready")
	case details[i].Silent == console.SilentTimeout:
		text += "," + p.bad("unresponsive")
	}
	return text
}

// unreadyFacts says why the nodes other than self are not ready.
func (p printer) unreadyFacts(self string, details []console.NodeDetail) (facts [][2]string) {
	for _, d := range details {
		if isUnready(d) && d.ID != self && len(facts) < maxUnreadyShown {
			why := oneline.Of(p.label(d.ID)+": "+strings.Join(d.Report.Reasons, "; "), 400)
			facts = append(facts, [2]string{"not ready", p.bad(why)})
		}
	}
	return facts
}

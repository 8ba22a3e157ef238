//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

// TestClientsSeeRefusals records what an application concludes when a node with default settings refuses an expiry or
// flush_all, and compares that with the table in docs/clients.md.
func TestClientsSeeRefusals(t *testing.T) {
	recipes := rig.Libraries(clientsBuild(t))
	caches := slices.DeleteFunc(rig.Frameworks(t), func(l rig.Library) bool {
		return l.Name == "Django sessions" || l.Name == "PHP sessions" // they cannot flush
	})
	probes := rig.StartProbes(t, slices.Concat(recipes, caches, withDefaults(recipes)))
	c := prepare(t, 2, "KAI_PARTITIONS=16", "KAI_EXPIRATION=false")
	c.Nodes[1].Env = append(slices.Clone(c.Nodes[1].Env), "KAI_ERRORS=close")
	c.found().MustServe()

	rows := make([]string, len(probes))
	for _, p := range probes { // one at a time, because some default timeouts are short
		var cells []string
		for _, command := range [][]any{{"set", p.Key("expiry"), "new", 3600}, {"flush", p.Key("flush")}} {
			for _, n := range c.Nodes {
				cells = append(cells, meetRefusal(p, n, command))
			}
		}
		rows[p.Index] = strings.Join(cells, " | ")
	}

	listed := len(recipes) + len(caches)
	text := "| Library | Refused expiry | The same with `close` | Refused `flush_all` | The same with `close` |\n" +
		"|---|---|---|---|---|\n" + libraryRows(probes[:listed], func(i int) string { return rows[i] })
	for i, p := range probes[listed:] {
		if rows[p.Index] != rows[i] {
			text += fmt.Sprintf("| %s | %s |\n", p.Library, rows[p.Index])
		}
	}
	matchManual(t, "clients.md", text)
}

// meetRefusal runs a command on a new client, and returns its cell of the table.
func meetRefusal(p *rig.LibraryProbe, n *rig.Node, command []any) string {
	key := command[1]
	rig.Eventually(p.T, rig.Slow, p.Library.String()+" connects", func() error {
		_, err := p.Expect("ok", "open", key, n.Client(), p.Timeout())
		if err == nil {
			_, err = p.Expect("miss", "get", key)
		}
		return err
	})
	result, detail, err := p.Ask(command...)
	if err != nil {
		p.T.Fatalf("%s: %v", p.Library, err)
	}
	p.T.Logf("%s, %s on node %s: %s %.150s", p.Library, command[0], n.Name, result, detail)
	switch result {
	case "error":
		return result
	case "ok", "stored":
		return "**success**"
	}
	return "**" + result + "**"
}

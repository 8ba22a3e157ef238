//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestClientsSeeRefusals records what an application concludes when a node with default settings refuses an expiry or
// flush_all, and compares that with the table in docs/clients.md.
func TestClientsSeeRefusals(t *testing.T) {
	recipes := libraries(clientsBuild(t))
	caches := slices.DeleteFunc(frameworks(t), func(l library) bool {
		return l.name == "Django sessions" || l.name == "PHP sessions" // they cannot flush
	})
	probes := startProbes(t, slices.Concat(recipes, caches, withDefaults(recipes)))
	c := prepare(t, 2, "KAI_PARTITIONS=16")
	c.nodes[1].env = append(slices.Clone(c.nodes[1].env), "KAI_ERRORS=close")
	c.found().mustServe()

	rows := make([]string, len(probes))
	for _, p := range probes { // one at a time, because some default timeouts are short
		var cells []string
		for _, command := range [][]any{{"set", p.key("expiry"), "new", 3600}, {"flush", p.key("flush")}} {
			for _, n := range c.nodes {
				cells = append(cells, meetRefusal(p, n, command))
			}
		}
		rows[p.index] = strings.Join(cells, " | ")
	}

	listed := len(recipes) + len(caches)
	text := "| Library | Refused expiry | The same with `close` | Refused `flush_all` | The same with `close` |\n" +
		"|---|---|---|---|---|\n" + libraryRows(probes[:listed], func(i int) string { return rows[i] })
	for i, p := range probes[listed:] {
		if rows[p.index] != rows[i] {
			text += fmt.Sprintf("| %s | %s |\n", p.library, rows[p.index])
		}
	}
	matchManual(t, "clients.md", text)
}

// meetRefusal runs a command on a new client, and returns its cell of the table.
func meetRefusal(p *libraryProbe, n *node, command []any) string {
	key := command[1]
	eventually(p.t, slow, p.library.String()+" connects", func() error {
		_, err := p.expect("ok", "open", key, n.client(), p.timeout())
		if err == nil {
			_, err = p.expect("miss", "get", key)
		}
		return err
	})
	result, detail, err := p.ask(command...)
	if err != nil {
		p.t.Fatalf("%s: %v", p.library, err)
	}
	p.t.Logf("%s, %s on node %s: %s %.150s", p.library, command[0], n.name, result, detail)
	switch result {
	case "error":
		return result
	case "ok", "stored":
		return "**success**"
	}
	return "**" + result + "**"
}

package moveplan

import (
	_ "embed" // for the Lua files
	"fmt"
	"slices"
	"strings"
)

var (
	//go:embed hashes.lua
	hashesLua string
	//go:embed proxy.lua
	proxyLua string
)

// Config returns the configuration of memcached's proxy for a valid plan.
func (p Plan) Config() string {
	server := func(addr string) string {
		host, port := split(addr)
		return fmt.Sprintf("{ host = %q, port = %d },", host, port)
	}
	lines := []string{
		"-- Printed by kai move plan. Do not edit it: the proxy reads the stage from Kai.",
		"local plan = {",
		fmt.Sprintf("  id = %q, library = %q,", p.ID(), p.Library),
		"  kai = " + server(p.Kai),
		"  sources = {",
	}
	for _, addr := range p.Sources {
		lines = append(lines, "    "+server(addr))
	}
	lines = append(lines, "  },", "  ring = {")
	for points := range slices.Chunk(p.ring(), 5) {
		line := "   "
		for _, at := range points {
			line += fmt.Sprintf(" { %d, %d },", at.position, at.source)
		}
		lines = append(lines, line)
	}
	lines = append(lines, "  },", "}", "", "local libraries = (function()", hashesLua+"end)()", "", proxyLua)
	return strings.Join(lines, "\n")
}

package main

import (
	"context"
	"time"

	"kai/node/console"
	"kai/node/internal/cluster/membership"
)

// nodeNames holds the names of nodes by their IDs.
type nodeNames map[string]string

// askNames returns the names that the node knows. It returns none if the node cannot tell: output then has only IDs.
func askNames(ctx context.Context, client console.Client, timeout time.Duration) nodeNames {
	all, _ := within(ctx, min(timeout, verdictTimeout), client.Nodes)
	names := nodeNames{}
	for _, n := range all.Nodes {
		names[n.ID] = n.Name
	}
	return names
}

func namesOf(nodes []console.Node) nodeNames {
	names := nodeNames{}
	for _, n := range nodes {
		names[n.ID] = n.Name
	}
	return names
}

// named returns a printer whose label knows the names.
func (p printer) named(names nodeNames) printer {
	p.names = names
	return p
}

// label returns a node's ID with its name.
func (p printer) label(id string) string { return label(id, p.names[id]) }

func label(id, name string) string { return console.Label(id, membership.CleanName(name)) }

// nameCell is a node's name in a table. Its column is the last, because scripts select the others by position.
func nameCell(name string) string { return orDash(membership.CleanName(name)) }

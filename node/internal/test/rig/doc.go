// Package rig runs real Kai processes for the tests below node/e2e: nodes and clusters, one memcache client, and the
// means to disturb them. It knows a node only by its settings, ports, commands, exit codes and log. Linux only.
package rig

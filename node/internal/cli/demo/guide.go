package demo

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
)

// guide describes the running cluster and what to try.
func (c *cluster) guide() string {
	var b strings.Builder
	first, second, last := c.nodes[0], c.nodes[1], c.nodes[size-1]
	fmt.Fprintf(&b, "\nThe cluster is serving a sample load.\n\n  Console:  http://%s/\n\n", first.admin)
	for _, n := range c.nodes {
		fmt.Fprintf(&b, "  %s  memcache %s  admin %s  process %d\n", n.name, n.client, n.admin, n.process.Process.Pid)
	}
	fmt.Fprintf(&b, "\n  Data, logs and the bucket are in %s\n\nTry in another terminal:\n\n", c.dir)
	if names := settings(c.o.Environ); len(names) > 0 {
		fmt.Fprintf(&b, "  # These variables would affect the commands below\n  unset %s\n", strings.Join(names, " "))
	}
	fmt.Fprintf(&b, `  # Write through one node and read through another
  %[1]s set greeting hello --ttl 1h --server %[2]s
  %[1]s get greeting --server %[3]s
  # Look at the cluster, the replicas of a key, and the hottest keys
  %[1]s status --admin %[4]s
  %[1]s key inspect greeting --admin %[4]s
  %[1]s key top --admin %[4]s
  # Take a snapshot
  %[1]s backup create --admin %[4]s --url %[7]s
  # Crash %[5]s and watch the console: the other two keep serving
  kill -9 %[6]d

Ctrl-C stops the nodes and deletes their data.
`, shellescape.Quote(c.o.Program), first.client, second.client, first.admin, last.name, last.process.Process.Pid,
		shellescape.Quote(filepath.Join(c.dir, "bucket")))
	return b.String()
}

var (
	settingName = regexp.MustCompile(`^KAI_\w+$`)
)

// settings returns the names of Kai's variables in environ.
func settings(environ map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(environ)), func(name string) bool {
		return !settingName.MatchString(name)
	})
}

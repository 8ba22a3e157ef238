//go:build linux

package e2e

import (
	"bufio"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

// ask sends node i one request and returns the reply, up to its last line.
func (c *cluster) ask(i int, request, last string) string {
	c.T.Helper()
	conn, err := net.Dial("tcp", c.Nodes[i].Client())
	if err != nil {
		c.T.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(rig.Slow))
	fmt.Fprintf(conn, "%s\r\n", request)
	var reply strings.Builder
	for r := bufio.NewReader(conn); ; {
		line, err := r.ReadString('\n')
		if reply.WriteString(line); line == last {
			return reply.String()
		}
		if err != nil || strings.Contains(line, "ERROR") {
			c.T.Fatalf("%q: %q, %v", request, line, err)
		}
	}
}

// listKeys returns the sorted keys of a metadump through node i.
func (c *cluster) listKeys(i int) (keys []string) {
	c.T.Helper()
	for line := range strings.Lines(strings.TrimSuffix(c.ask(i, "lru_crawler metadump all", "END\r\n"), "END\r\n")) {
		key, err := url.PathUnescape(strings.TrimPrefix(strings.Fields(line)[0], "key="))
		if err != nil {
			c.T.Fatal(err)
		}
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// With four nodes, no node holds every key. One of them is down.
func TestKeyListing(t *testing.T) {
	const count = 6000
	c := start(t, 4, "KAI_PARTITIONS=4")
	c.awaitEras()
	c.loadRecords(count)
	c.ask(0, "ms YSBiCg== 1 b\r\nx", "HD\r\n")
	must(t, c.Client(0), "DELETED", rig.Command{Verb: "delete", Key: recordKey(0)})
	var text []string
	for i := 1; i < count; i++ {
		text = append(text, recordKey(i))
	}
	slices.Sort(text)
	c.Nodes[3].Kill()
	c.holdsOnly(text, []string{"a b\n"})
	dump := c.ask(1, "lru_crawler mgdump all", "EN\r\n")
	if strings.Count(dump, "mg ") != count || !strings.Contains(dump, "mg YSBiCg== b\r\n") {
		t.Errorf("mgdump has %d keys", strings.Count(dump, "mg "))
	}
	if stats := c.ask(1, "stats items", "END\r\n"); !strings.HasPrefix(stats, "STAT items:1:number ") {
		t.Errorf("stats items: %q", stats)
	}
	c.ask(0, "md YSBiCg== b", "HD\r\n") // memcached-tool would put it into a text command

	tool := func(t *testing.T, path string, args ...string) string {
		if _, err := exec.LookPath(path); err != nil {
			t.Skipf("SKIPPED: %v (apt-get install memcached libmemcached-tools)", err)
		}
		cmd := exec.CommandContext(t.Context(), path, args...)
		cmd.Stderr = os.Stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		return string(out)
	}
	t.Run("memcdump", func(t *testing.T) {
		got := strings.Fields(tool(t, "memcdump", "--servers="+c.Nodes[2].Client()))
		if slices.Sort(got); !slices.Equal(got, text) {
			t.Errorf("printed %d keys, want %d", len(got), len(text))
		}
	})
	t.Run("memcached-tool", func(t *testing.T) {
		got := tool(t, "/usr/share/memcached/scripts/memcached-tool", c.Nodes[2].Client(), "dump")
		want := fmt.Sprintf("add %s 0 0 100\r\n%s\r\n", recordKey(7), recordValue(7))
		if strings.Count(got, "add ") != len(text) || !strings.Contains(got, want) {
			t.Errorf("dumped %d records, want %d with %q", strings.Count(got, "add "), len(text), want)
		}
	})
}

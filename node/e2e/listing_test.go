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
)

// ask sends node i one request and returns the reply, up to its last line.
func (c *cluster) ask(i int, request, last string) string {
	c.t.Helper()
	conn, err := net.Dial("tcp", c.nodes[i].client())
	if err != nil {
		c.t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(slow))
	fmt.Fprintf(conn, "%s\r\n", request)
	var reply strings.Builder
	for r := bufio.NewReader(conn); ; {
		line, err := r.ReadString('\n')
		if reply.WriteString(line); line == last {
			return reply.String()
		}
		if err != nil || strings.Contains(line, "ERROR") {
			c.t.Fatalf("%q: %q, %v", request, line, err)
		}
	}
}

// listKeys returns the sorted keys of a metadump through node i.
func (c *cluster) listKeys(i int) (keys []string) {
	c.t.Helper()
	for line := range strings.Lines(strings.TrimSuffix(c.ask(i, "lru_crawler metadump all", "END\r\n"), "END\r\n")) {
		key, err := url.PathUnescape(strings.TrimPrefix(strings.Fields(line)[0], "key="))
		if err != nil {
			c.t.Fatal(err)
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
	must(t, c.client(0), "DELETED", command{verb: "delete", key: recordKey(0)})
	var text []string
	for i := 1; i < count; i++ {
		text = append(text, recordKey(i))
	}
	slices.Sort(text)
	c.nodes[3].kill()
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
		got := strings.Fields(tool(t, "memcdump", "--servers="+c.nodes[2].client()))
		if slices.Sort(got); !slices.Equal(got, text) {
			t.Errorf("printed %d keys, want %d", len(got), len(text))
		}
	})
	t.Run("memcached-tool", func(t *testing.T) {
		got := tool(t, "/usr/share/memcached/scripts/memcached-tool", c.nodes[2].client(), "dump")
		want := fmt.Sprintf("add %s 0 0 100\r\n%s\r\n", recordKey(7), recordValue(7))
		if strings.Count(got, "add ") != len(text) || !strings.Contains(got, want) {
			t.Errorf("dumped %d records, want %d with %q", strings.Count(got, "add "), len(text), want)
		}
	})
}

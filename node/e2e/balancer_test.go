//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"

	"kai/node/internal/test/rig"
)

func TestProxyProtocol(t *testing.T) {
	c := start(t, 1, "KAI_PARTITIONS=16", "KAI_PROXY_PROTOCOL_FROM=127.0.0.0/8", "KAI_EXPIRATION=false")
	stalled, err := net.Dial("tcp", c.Nodes[0].Client())
	if err != nil {
		t.Fatal(err)
	}
	defer stalled.Close()
	fmt.Fprint(stalled, "PROXY TCP4 ")
	const v2 = "\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c\xc6\x33\x64\x09\x0a\x00\x00\x01\x03\xe8\x2b\xcb"
	for _, request := range []string{
		"PROXY TCP4 203.0.113.7 10.0.0.1 999 11211\r\nflush_all noreply\r\n", v2 + "set k 0 60 1 noreply\r\nx\r\n", "",
	} {
		if got := c.ask(0, request+"mn", "MN\r\n"); got != "MN\r\n" {
			t.Errorf("%q: %q", request, got)
		}
	}
	for _, client := range []string{"203.0.113.7:999", "198.51.100.9:1000"} { // each was refused something
		if !strings.Contains(c.Nodes[0].Logged(), client) {
			t.Errorf("the log does not name the client %s", client)
		}
	}
	check, err := net.Dial("tcp", net.JoinHostPort(c.Nodes[0].IP, "11214"))
	if err != nil {
		t.Fatal(err)
	}
	defer check.Close()
	fmt.Fprint(check, v2+"GET /readyz HTTP/1.0\r\n\r\n")
	if got, _ := io.ReadAll(check); !strings.HasPrefix(string(got), "HTTP/1.0 200") {
		t.Errorf("a health check with a header got %q", got)
	}
	if got, _ := io.ReadAll(stalled); string(got) != "CLIENT_ERROR PROXY header incomplete after 5s\r\n" {
		t.Errorf("the stalled client got %q", got)
	}
}

func TestAutoDiscovery(t *testing.T) {
	c := start(t, 4, "KAI_PARTITIONS=16")
	await := func(via int, nodes []*rig.Node) (version int) {
		t.Helper()
		var want []string
		for _, n := range nodes {
			want = append(want, n.IP+"|"+n.IP+"|11211")
		}
		rig.Eventually(t, rig.Slow, "config get cluster lists the serving nodes", func() (err error) {
			lines := strings.Split(c.ask(via, "config get cluster", "END\r\n"), "\n")
			if got := slices.Sorted(strings.FieldsSeq(lines[2])); !slices.Equal(got, want) {
				return fmt.Errorf("got %v, want %v", got, want)
			}
			version, err = strconv.Atoi(lines[1])
			return err
		})
		return version
	}
	before := await(0, c.Nodes)
	rig.Eventually(t, rig.Slow, "every node knows who can take its partitions", func() error { return c.Balanced(3 * 16) })
	c.leave(c.Nodes[3], rig.Slow)
	if after := await(0, c.Nodes[:3]); after <= before {
		t.Errorf("the version went from %d to %d", before, after)
	}
	rig.Eventually(t, rig.Slow, "all nodes give the list one version", func() error {
		versions := []int{await(0, c.Nodes[:3]), await(1, c.Nodes[:3]), await(2, c.Nodes[:3])}
		if slices.Min(versions) != slices.Max(versions) {
			return fmt.Errorf("the versions are %v", versions)
		}
		return nil
	})
}

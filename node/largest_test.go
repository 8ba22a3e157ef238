package node

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

// TestLargestValueIsTheClientPorts: while KAI_MAX_VALUE_BYTES changes from node to node, the others hold what one of them takes, however little their own clients may set.
func TestLargestValueIsTheClientPorts(t *testing.T) {
	addrs, _ := runNodes(t, 3, func(i int) map[string]string {
		return map[string]string{
			"KAI_MAX_VALUE_BYTES": []string{"24MiB", "1KiB", "1MiB"}[i],
			"KAI_REQUEST_TIMEOUT": "1m", // replicating 20 MiB takes seconds under the race detector
		}
	})
	value := strings.Repeat("large", 4<<20)
	for i := range 4 {
		if said := ask(t, addrs[0], fmt.Sprintf("set large-%d 0 0 %d\r\n%s\r\n", i, len(value), value)); said != "STORED\r\n" {
			t.Errorf("set of %d bytes: %q", len(value), said)
		}
	}
	for i := range 3 {
		for k := range 4 {
			want := fmt.Sprintf("VALUE large-%d 0 %d\r\n%s\r\nEND\r\n", k, len(value), value)
			if said := ask(t, addrs[4*i], fmt.Sprintf("get large-%d\r\n", k)); said != want {
				t.Errorf("get through node %d: %d bytes, %.60q", i, len(said), said)
			}
		}
	}
	if said := ask(t, addrs[4], "set small 0 0 1025\r\n"+strings.Repeat("x", 1025)+"\r\n"); !strings.HasPrefix(said, "SERVER_ERROR object too large") {
		t.Errorf("a client of the node with the least: %q", said)
	}
}

// ask sends a request over a connection of its own, and returns all that is answered.
func ask(t *testing.T, addr, request string) string {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	go func() { _, _ = io.WriteString(nc, request+"quit\r\n") }()
	said, err := io.ReadAll(bufio.NewReader(nc))
	if err != nil {
		t.Error(err)
	}
	return string(said)
}

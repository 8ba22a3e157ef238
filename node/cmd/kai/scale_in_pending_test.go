package main

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/ops/web"
)

func TestScaleInCountsPodsThatDNSDoesNotList(t *testing.T) {
	running := []console.Node{{ID: "aa", Name: "kai-0", Partitions: 9}, {ID: "dd", Name: "kai-3", Partitions: 9}}
	for _, tt := range []struct {
		name, want string
		nodes      []console.Node
	}{
		{"all pods run", "", running},
		{"a surplus pod is Pending", "(kai-4) holds 7 partitions",
			append(running, console.Node{ID: "ee", Name: "kai-4", Partitions: 7})},
		{"a Pending pod has no name", "holds 7 partitions", append(running, console.Node{ID: "ee", Partitions: 7})},
		{"a Pending pod holds nothing", "", append(running, console.Node{ID: "ee", Name: "kai-4"})},
		{"a Pending pod stays", "", append(running, console.Node{ID: "cc", Name: "kai-2", Partitions: 7})},
		{"the running pods know no cluster", "cannot tell which pods hold data", nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var addrs []string
			for _, n := range running {
				status := console.Status{NodeID: n.ID, Nodes: tt.nodes}
				server := httptest.NewServer(web.Handler(source{status: status}))
				defer server.Close()
				addrs = append(addrs, server.Listener.Addr().String())
			}
			err := app{stdout: io.Discard}.checkAbsentPods(t.Context(), addrs, 3)
			if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}

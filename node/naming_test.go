package node

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"kai/discovery"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
)

func TestChooseName(t *testing.T) {
	host, _ := os.Hostname()
	for _, c := range []struct {
		hostname string
		place    discovery.Place
		want     string
	}{
		{"", discovery.Place{}, membership.CleanName(host)},
		{"kai-0\n", discovery.Place{}, "kai-0_"},
		{"kai-x7", discovery.Place{Cloud: "gcp", Instance: "4711"}, "kai-x7"},
		{"ip-10-0-0-5", discovery.Place{Cloud: "aws", Instance: "i-0abc"}, "i-0abc"},
	} {
		if got := chooseName(c.hostname, c.place); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestLogsNameNodes(t *testing.T) {
	var out strings.Builder
	var names nodeNames
	log := slog.New(namingHandler{Handler: slog.NewTextHandler(&out, nil), names: &names})
	expect := func(want string) {
		t.Helper()
		if _, got, _ := strings.Cut(out.String(), "msg=m "); got != want+"\n" {
			t.Errorf("got %q, want %q", got, want)
		}
		out.Reset()
	}
	log.Info("m", "node", "a")
	expect("node=a")
	names.view.Store(new(func() *ring.View {
		return &ring.View{Nodes: []ring.NodeInfo{{Node: ring.Node{ID: "a"}, Name: "kai-0"}, {Node: ring.Node{ID: "b"}}}}
	}))
	log.Info("m", "peer", ring.NodeID("a"))
	expect("peer=a peer_name=kai-0")
	log.With("node", "a").Info("m", "peer", "b")
	expect("node=a peer=b node_name=kai-0")
	log.Info("m", "node", "a", "node_name", "renamed")
	expect("node=a node_name=renamed")
}

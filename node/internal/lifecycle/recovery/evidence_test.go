package recovery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"kai/node/internal/base/ring"
)

// The fleet simulation covers the other rules. Its cloud never fails.
func TestCloudMustConfirm(t *testing.T) {
	view := &ring.View{Nodes: []ring.NodeInfo{
		{Node: ring.Node{ID: "a"}, GossipAddr: "a:1", Alive: true},
		{Node: ring.Node{ID: "b"}, GossipAddr: "b:1", Alive: true},
		{Node: ring.Node{ID: "c"}, GossipAddr: "c:1"},
	}}
	for _, c := range []struct {
		running []string
		err     error
		want    string
	}{
		{[]string{"a:1", "b:1"}, nil, "<nil>"},
		{[]string{"a:1", "c:1"}, nil, "still running the machine at c:1"},
		{[]string{"a:1", "d:1"}, nil, "still running the machine at d:1"},
		{nil, nil, "does not list this machine"},
		{[]string{"a:1"}, errors.New("a zone is unreachable"), "cannot confirm"},
	} {
		r := New(Options{
			Self: "a", View: func() *ring.View { return view },
			Machines: func(context.Context) ([]string, error) { return c.running, c.err },
		})
		if got := fmt.Sprint(r.checkMachines(t.Context())); !strings.Contains(got, c.want) {
			t.Errorf("%v, %v: got %s, want %s", c.running, c.err, got, c.want)
		}
	}
}

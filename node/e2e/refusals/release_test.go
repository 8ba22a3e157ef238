//go:build linux

package refusals

import (
	"context"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/host/datadir"
	"kai/node/internal/test/rig"
)

// gossipAsOldRelease gossips at the address of a stopped node, as a member of its cluster that runs 0.6.0.
func (s *scene) gossipAsOldRelease(n *rig.Node) (stop func()) {
	state, err := datadir.FoundingStore(n.Data).Load()
	s.Check(err)
	f, store := state.Founded, datadir.FoundingStore(s.T.TempDir())
	s.Check(store.Save(state))
	sockets, err := membership.Listen(n.Gossip())
	s.Check(err)
	self := ring.NodeInfo{Node: ring.Node{ID: "0123456789abcdef"}, Version: "v0.6.0", Boot: 1, MaxClusterVersion: 5}
	m, err := membership.New(membership.Options{
		Cluster: f.Name, Quorum: f.Quorum, Partitions: f.Partitions, VNodes: f.VNodes, Expect: len(f.Nodes),
		Self: self, Sockets: sockets, Store: store, Logger: slog.New(slog.DiscardHandler),
	})
	s.Check(err)
	ctx, cancel := context.WithCancel(s.T.Context())
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()
	return func() {
		cancel()
		s.Check(<-ended)
	}
}

// files returns the time and the content of everything in the data directory of s.node.
func (s *scene) files() map[string]string {
	files := map[string]string{}
	s.Check(filepath.Walk(s.node.Data, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		if files[path] = info.ModTime().String(); info.Mode().IsRegular() {
			files[path] += read(s.T, path)
		}
		return nil
	}))
	return files
}

func TestStartBesideAnOldRelease(t *testing.T) {
	s := stopped(t, 3)
	for _, n := range s.Nodes[:2] {
		s.Check(n.Stop())
	}
	before, stop := s.files(), s.gossipAsOldRelease(s.Nodes[0])
	s.refuses(1, says("which does not support cluster version", "v0.6.0", "to 0.7.0 first", "stop all of them"))
	if !maps.Equal(s.files(), before) {
		t.Error("the node has changed its data directory")
	}
	stop()
	s.MustStart(s.Nodes...)
	s.intact()
}

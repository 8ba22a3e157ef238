//go:build linux

package refusals

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"kai/node/internal/test/rig"
)

// undecided returns two founders whose proposer was killed while a read-only bucket kept it from registering their
// cluster. s.node is the voter, and has stopped too. The bucket is writable again.
func undecided(t *testing.T) (s *scene, proposer *rig.Node) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "mount a read-only bucket")
	bucket := &rig.Node{Data: t.TempDir()}
	rig.SmallDisk(t, bucket, ample)
	s = prepare(t, 2, bucketIn(bucket.Data)...)
	s.Check(syscall.Mount("", bucket.Data, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	s.Check(s.Revive())
	rig.Eventually(t, rig.Slow, "a node tries to register the cluster", func() error {
		for i, n := range s.Nodes {
			state, _ := os.ReadFile(n.Data + "/founding.json") // it is missing until the node votes
			if strings.Contains(string(state), `"claiming": true`) {
				proposer, s.node = n, s.Nodes[1-i]
				return nil
			}
		}
		return errors.New("none does")
	})
	proposer.Kill()
	s.node.Kill()
	s.Check(syscall.Mount("", bucket.Data, "", syscall.MS_REMOUNT, ""))
	return s, proposer
}

// bootstraps starts the nodes that do not run, and checks that they form a cluster that keeps data.
func (s *scene) bootstraps() {
	s.T.Helper()
	s.Again()
	s.write()
	s.intact()
}

// startOver stops all nodes and empties their data directories.
func (s *scene) startOver() {
	for _, n := range s.Nodes {
		n.Kill()
		s.Check(os.RemoveAll(n.Data))
	}
}

func TestStartWithoutTheProposer(t *testing.T) {
	want := says("this node voted for a proposer that is unreachable", "Restart the proposer", "empty their data")
	t.Run("it returns", func(t *testing.T) {
		s, _ := undecided(t)
		s.waits(want)
		s.bootstraps()
	})
	t.Run("it is lost", func(t *testing.T) {
		s, _ := undecided(t)
		s.waits(want)
		s.startOver()
		s.bootstraps()
	})
}

func TestStartOfAProposerWithoutItsBucket(t *testing.T) {
	want := says("the outcome of registering the cluster is known only to the bucket", "empty their data")
	t.Run("with the bucket", func(t *testing.T) {
		s, proposer := undecided(t)
		s.node = proposer
		s.waits(want, withoutBucket...)
		s.node.Kill()
		s.bootstraps()
	})
	t.Run("without one", func(t *testing.T) {
		s, proposer := undecided(t)
		for _, s.node = range s.Nodes {
			s.set(withoutBucket...)
		}
		s.node = proposer
		s.waits(want)
		s.startOver()
		s.bootstraps()
	})
}

// A node without a vote may join the first of two clusters before it sees the second. This one cannot.
func TestStartBetweenTwoClusters(t *testing.T) {
	s, _ := undecided(t)
	first, second := serving(t, 1), serving(t, 1)
	s.logs(says("two clusters with the same name are reachable", "correct KAI_DISCOVERY"),
		"KAI_DISCOVERY=static:"+first.node.Gossip()+","+second.node.Gossip())
	s.stop()
	s.bootstraps()
	first.intact()
	second.intact()
}

func TestStartOfFoundersOfWhichOneHasABucket(t *testing.T) {
	s := prepare(t, 2, bucketIn(t.TempDir())...)
	s.MustLaunch(s.Nodes[0])
	s.MustLaunch(s.node, withoutBucket...)
	want := says("only some nodes have a bucket; set the same KAI_BACKUP_URL on all nodes")
	rig.Eventually(t, rig.Slow, "a node names the difference", func() error {
		return want.check(s.Nodes[0].Logged() + s.node.Logged())
	})
	s.stop()
	s.bootstraps()
}

func TestStartOnLoopbackBesideAPeer(t *testing.T) {
	rig.Wanted(t)
	rig.NeedsRoot(t, "make network namespaces")
	rig.NeedsTool(t, "ip", "iproute2")
	rig.NeedsTool(t, "nft", "nftables")
	if os.Getenv(rig.InsideNamespace) == "" {
		rig.InNamespace(t)
		return
	}
	if err := rig.RunQuietly("ip", "link", "set", "lo", "up"); err != nil {
		t.Fatal(err)
	}
	s := prepare(t, 2, "KAI_BOOTSTRAP_EXPECT=1")
	rig.Wire(t, s.Cluster)
	first := s.Nodes[0]
	for _, s.node = range s.Nodes {
		s.set("KAI_DISCOVERY=static:" + first.Gossip())
	}
	s.MustStart(first)
	s.write()
	reason := s.waits(says("this node advertises the loopback address", "KAI_PEER_LISTEN likewise"),
		"KAI_GOSSIP_LISTEN=127.0.0.1:11213", "KAI_PEER_LISTEN=127.0.0.1:11212")
	s.stop()
	s.startsIntact(append(assignments(t, reason), "KAI_PEER_LISTEN=:11212")...)
}

package node

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"kai/node/console"
	"kai/node/internal/test/testwait"
)

// TestClosedPeerPort: nodes that reach each other's gossip, but not the port for replica messages, found a cluster that serves nobody. They say which port it is.
func TestClosedPeerPort(t *testing.T) {
	t.Parallel() // it mostly waits
	addrs := bindAddrs(t, 8)
	t.TempDir() // it goes last
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for i := range 2 {
		_, port, _ := strings.Cut(addrs[4*i+2], ":")
		runNode(t, &all, addrs[4*i:], map[string]string{
			"KAI_BOOTSTRAP_EXPECT": "2", "KAI_DISCOVERY": fmt.Sprintf("static:%s,%s", addrs[1], addrs[5]),
			"KAI_PEER_LISTEN": "127.0.0.2:" + port, // where the other one does not look for it
		})
	}
	awaitReason(t, addrs[3], addrs[6]+" is alive in gossip but unreachable; check that its KAI_PEER_LISTEN")
}

func awaitReason(t *testing.T, admin, reason string) {
	t.Helper()
	testwait.Until(t, "the node reports: "+reason, func() bool {
		var st console.Status
		return get(admin, "status", &st) && strings.Contains(strings.Join(st.Reasons, "; "), reason)
	})
}

// TestUnreachedNodeStopsNoMoves: a node whose port for replica messages is closed to the others takes no part, and says why; who comes after it gets its share.
func TestUnreachedNodeStopsNoMoves(t *testing.T) {
	t.Parallel() // it mostly waits
	addrs, _ := runNodes(t, 2, nil)
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	join := func(peerHost string) (admin string) {
		own := bindAddrs(t, 4)
		_, port, _ := strings.Cut(own[2], ":")
		runNode(t, &all, own, map[string]string{"KAI_BOOTSTRAP_EXPECT": "2", "KAI_DISCOVERY": "static:" + addrs[1], "KAI_PEER_LISTEN": peerHost + ":" + port})
		return own[3]
	}
	closed := join("127.0.0.2")
	awaitReason(t, closed, "no other node reaches it at 127.0.0.1:")
	var d console.Drain
	open := join("127.0.0.1")
	testwait.Until(t, "the next node has partitions", func() bool { return get(open, "drain", &d) && d.Partitions > 0 })
	if get(closed, "drain", &d); d.Partitions > 0 {
		t.Errorf("%d partitions are at the node that nobody reaches", d.Partitions)
	}
}

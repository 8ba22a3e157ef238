//go:build linux

package e2e

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// awaitReplicas waits until n reports the agreement, and these states of the replicas on c.nodes.
func (c *cluster) awaitReplicas(n *rig.Node, key, agreement string, states ...string) (k console.KeyInspection) {
	c.T.Helper()
	rig.Eventually(c.T, rig.Slow, "the replicas are "+strings.Join(states, ", "), func() (err error) {
		if k, err = (console.Client{Addr: n.Admin()}).InspectKey(c.T.Context(), []byte(key)); err != nil {
			return err
		}
		for i, want := range states {
			if got := replicaOn(k, c.Nodes[i]); got.State != want || k.Agreement != agreement {
				return fmt.Errorf("%+v", k)
			}
		}
		return nil
	})
	return k
}

func replicaOn(k console.KeyInspection, n *rig.Node) console.KeyReplica {
	for _, r := range k.Replicas {
		if r.Addr == n.IP+":11212" {
			return r
		}
	}
	return console.KeyReplica{}
}

// TestKeyInspection follows a key with markup and control bytes while one replica misses a write.
func TestKeyInspection(t *testing.T) {
	const key = "<img src=x onerror=alert(1)>\x1b[2J\n\x00\xff-private"
	encoded := base64.StdEncoding.EncodeToString([]byte(key))
	c := start(t, 3, "KAI_PARTITIONS=16", "KAI_BACKUP_URL=file://"+t.TempDir(), "KAI_BACKUP_INTERVAL=0") // for the seal
	a, b, missing := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	c.awaitUpgraded()
	set := func(size int) {
		c.mustReply(a, fmt.Sprintf("ms %s %d b F7\r\n%s\r\n", encoded, size, strings.Repeat("v", size)), "HD\r\n")
	}
	c.awaitReplicas(a, key, console.KeyAgreed, "absent", "absent", "absent")
	set(10)
	c.awaitReplicas(a, key, console.KeyAgreed, "present", "present", "present")
	st, err := missing.Status()
	if err != nil {
		t.Fatal(err)
	}
	for _, state := range []string{"quiet", "sealed"} { // a sealed replica takes neither writes nor repairs
		if err := missing.CallAdmin("POST", "/api/seal?cluster="+st.Cluster.ID+"&state="+state, new(any)); err != nil {
			t.Fatal(err)
		}
	}
	set(900_000)

	top, err := console.Client{Addr: b.Admin()}.TopKeys(t.Context(), 1)
	if err != nil || len(top.Largest) != 1 || top.Largest[0].KeyBase64 != encoded || top.Largest[0].Bytes != 900_000 {
		t.Errorf("a large value that was written once, through another node: %+v, %v", top, err)
	}

	k := c.awaitReplicas(a, key, console.KeyDiverged, "present", "present", "present")
	old, fresh := replicaOn(k, missing), replicaOn(k, b)
	if !old.Behind || old.Version.Bytes != 10 || !fresh.Newest || fresh.Version.Bytes != 900_000 ||
		fresh.Version.Flags != 7 {
		t.Fatalf("%+v and %+v", old, fresh)
	}
	shown := c.MustKai("key", "inspect", "--base64", encoded, "--admin", missing.Admin())
	missing.Kill()
	c.awaitReplicas(a, key, console.KeyIncomplete, "present", "present", "unreachable")
	c.mustReply(b, "md "+encoded+" b\r\n", "HD\r\n")
	conn, err := net.Dial("tcp", a.Client())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	replies := bufio.NewReader(conn)
	for range 1000 {
		fmt.Fprintf(conn, "mg %s b\r\n", encoded)
		if _, err := replies.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	shown += c.MustKai("key", "top", "--admin", b.Admin())
	t.Log("\n" + shown)
	if strings.Count(shown, `<img src=x onerror=alert(1)>\x1b[2J\x0a\x00\xff-private`) != 2 ||
		strings.ContainsAny(shown, "\x1b\x00") {
		t.Error("the output must show the key, escaped, as inspected and as hot, but no longer as large")
	}
	if c.anyLogged("-private") || c.anyLogged(encoded) {
		t.Error("the key is in a log")
	}
}

// TestConsoleActions takes a snapshot and drains another node, both through one node's admin port.
func TestConsoleActions(t *testing.T) {
	bucket := "file://" + t.TempDir()
	c := start(t, 2, "KAI_CLUSTER=e2e", "KAI_PARTITIONS=16", "KAI_QUORUM=1:1:1", "KAI_BACKUP_URL="+bucket,
		"KAI_BACKUP_INTERVAL=24h", "KAI_BACKUP_CONTINUOUS=1s")
	via, target := c.Nodes[0], c.Nodes[1]
	c.fill(0, "key", 100)
	var started console.SnapshotStart
	if err := via.CallAdmin("POST", "/api/backups/snapshot", &started); err == nil {
		t.Error("a snapshot was started without confirmation")
	}
	awaitBackups := func(what string, ok func(console.Backups) bool) {
		t.Helper()
		rig.Eventually(t, rig.Slow, what, func() error {
			var b console.Backups
			if err := target.CallAdmin("GET", "/api/backups", &b); err != nil || b.State != console.BucketOK || !ok(b) {
				return fmt.Errorf("%+v, %v", b, err)
			}
			return nil
		})
	}
	awaitBackups("the scheduled snapshot is complete", func(b console.Backups) bool {
		return len(b.Snapshots) > 0 && b.Snapshots[0].Kind == "scheduled" && len(b.Windows) > 0 && !b.Next.IsZero()
	})
	if err := via.CallAdmin("POST", "/api/backups/snapshot?confirm=e2e", &started); err != nil || !started.Started {
		t.Fatalf("no snapshot started: %+v, %v", started, err)
	}
	awaitBackups("the requested snapshot is complete", func(b console.Backups) bool {
		return slices.ContainsFunc(b.Snapshots, func(s console.Snapshot) bool {
			return s.ID == started.Snapshot && s.State == console.SnapshotComplete && s.Records == 100
		})
	})
	c.MustKai("backup", "verify", started.Snapshot, "--url", bucket)
	c.MustKai("backup", "drill", started.Snapshot, "--url", bucket)
	awaitBackups("the checks are shown", func(b console.Backups) bool {
		return b.Verify != nil && b.Verify.OK && b.Verify.Snapshot == started.Snapshot && b.Drill != nil && b.Drill.OK
	})
	commandOf(t, rig.Released(t), []string{"KAI_BACKUP_URL=" + bucket}, "backup", "list")

	id := c.mustOwn(target).ID
	var d console.Drain
	if err := via.CallAdmin("POST", "/api/nodes/drain?node=nobody&confirm=nobody", &d); err == nil {
		t.Error("an unknown node was drained")
	}
	for _, undo := range []bool{false, true} {
		path := fmt.Sprintf("/api/nodes/drain?node=%s&confirm=%[1]s&undo=%t", id, undo)
		if err := via.CallAdmin("POST", path, &d); err != nil || d.NodeID != id || d.Asked == undo {
			t.Fatalf("%s: %+v, %v", path, d, err)
		}
		rig.Eventually(t, rig.Slow, "the partitions move", func() error {
			if err := target.CallAdmin("GET", "/api/drain", &d); err != nil || (d.Partitions > 0) != undo {
				return fmt.Errorf("%+v, %v", d, err)
			}
			return nil
		})
	}
	if !strings.Contains(target.Logged(), `"via":"`+c.mustOwn(via).ID) {
		t.Error("the drained node did not log who asked")
	}
}

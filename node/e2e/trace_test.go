//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// TestSlowReplicaIsFound: a replica that hangs for moments under load is named by kai trace slow, and by the metric that the Quorum dashboard shows first.
func TestSlowReplicaIsFound(t *testing.T) {
	// Long enough that a busy disk takes no part in it.
	const request, hang = 200 * time.Millisecond, 400 * time.Millisecond
	c := start(t, 3, "KAI_PARTITIONS=64", fmt.Sprint("KAI_TRACE_SLOW=", request))
	a, b := c.Nodes[0], c.Nodes[1]
	own, err := b.Status()
	if err != nil {
		t.Fatal(err)
	}
	// Beside two healthy replicas, hedges and takeovers would hide the hang, and no request would be slow.
	c.Nodes[2].Kill()
	c.awaitLinks()
	c.MustServe()
	before, err := a.Labelled("kai_peer_hedged_total")
	if err != nil {
		t.Fatal(err)
	}
	l, cl := c.load(rig.Seed(t), a), c.Client(0)
	l.advance(t, enough)
	b.Pause()
	time.AfterFunc(hang, b.Resume)
	must(t, cl, "END", rig.Command{Verb: "get", Key: "absent"})
	l.advance(t, enough)
	var all []console.Request
	out := c.MustKai("trace", "slow", "-n", "100", "-o", "json", "--admin", a.Admin())
	if err := json.Unmarshal([]byte(out), &all); err != nil {
		t.Fatal(err)
	}
	waited, most := map[string]int{}, ""
	for _, r := range all {
		for _, s := range r.Steps {
			if s.Answered == nil || *s.Answered-s.Sent > request.Seconds()*3/4 {
				waited[s.Node]++
			}
		}
	}
	for id, n := range waited {
		if n > waited[most] {
			most = id
		}
	}
	if most != own.NodeID {
		t.Errorf("%d requests were slow; they waited for %v, and it was %s", len(all), waited, own.NodeID)
	}
	hedged, err := a.Labelled("kai_peer_hedged_total")
	if err != nil {
		t.Fatal(err)
	}
	hung := fmt.Sprintf("peer=%q", own.NodeID)
	for labels, n := range hedged {
		if labels != hung && n-before[labels] >= hedged[hung]-before[hung] {
			t.Errorf("reads were hedged for %v, after %v, and it was %s", hedged, before, own.NodeID)
		}
	}
	if hedged[hung] == before[hung] {
		t.Errorf("no read was hedged for %s", own.NodeID)
	}
	t.Logf("%d requests were slow, and waited for %v; reads were hedged for %v", len(all), waited, hedged)
	c.Again()
	l.verify(t, c)
}

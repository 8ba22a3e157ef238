//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"kai/node/console"
)

// TestSlowReplicaIsFound: a replica that hangs for moments under load is named by kai trace slow, and by the metric that the Quorum dashboard shows first.
func TestSlowReplicaIsFound(t *testing.T) {
	// Long enough that a busy disk takes no part in it.
	const request, hang = 200 * time.Millisecond, 400 * time.Millisecond
	c := start(t, 3, "KAI_PARTITIONS=64", fmt.Sprint("KAI_TRACE_SLOW=", request))
	a, b := c.nodes[0], c.nodes[1]
	own, err := b.status()
	if err != nil {
		t.Fatal(err)
	}
	l := c.load(seed(t), a)
	l.advance(t, enough)
	eventually(t, slow, "a node that hangs again and again is named", func() error {
		b.pause()
		time.Sleep(hang)
		b.resume()
		out, err := c.kai("trace", "slow", "-n", "100", "-o", "json", "--admin", a.admin())
		if err != nil {
			return err
		}
		var all []console.Request
		if err := json.Unmarshal([]byte(out), &all); err != nil {
			return err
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
			return fmt.Errorf("%d requests were slow; they waited for %v, and it was %s", len(all), waited, own.NodeID)
		}
		hedged, err := a.labelled("kai_peer_hedged_total")
		if err != nil {
			return err
		}
		for labels, n := range hedged {
			if labels != fmt.Sprintf("peer=%q", own.NodeID) && n >= hedged[fmt.Sprintf("peer=%q", own.NodeID)] {
				return fmt.Errorf("reads were hedged for %v, and it was %s", hedged, own.NodeID)
			}
		}
		t.Logf("%d requests were slow, and waited for %v; reads were hedged for %v", len(all), waited, hedged)
		return nil
	})
	l.verify(t, c)
}

package quorum

import (
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A sync that ends within the request timeout delays a write, even if it is slow on all coordinators.
func TestSlowSyncsDelayAWrite(t *testing.T) {
	const patience = 2 * time.Second
	for _, nodes := range []int{1, 3, 4} { // the fourth is no replica
		bubble(t, func(t *testing.T) {
			const sync = patience * 6 / 10
			q := majority
			if nodes == 1 {
				q.N, q.R, q.W = 1, 1, 1
			}
			r := newRig(t, nodes, q)
			for _, nd := range r.nodes {
				nd.opts.Timeout, nd.disk.metaDelay = patience, sync
			}
			began := time.Now()
			r.want("set", r.do(nodes-1, set("v")), record.Stored, "")
			if took := time.Since(began); took < sync {
				t.Errorf("%d nodes have answered after %v, before the sync", nodes, took)
			}
			time.Sleep(2 * sync)
		})
	}
}

func TestHungDiskHandsAWriteOn(t *testing.T) {
	for hung := range 3 {
		bubble(t, func(t *testing.T) {
			r := newRig(t, 3, majority)
			r.nodes[hung].disk.metaDelay = time.Minute
			began := time.Now()
			r.want("set", r.do(hung, set("v")), record.Stored, "")
			if took := time.Since(began); took > timeout*6/10 {
				t.Errorf("with the disk of %s hung, a write took %v", ids[hung], took)
			}
			time.Sleep(2 * time.Minute)
		})
	}
}

// A store with a full queue refuses at once. Asking again at that rate would add to the overload.
func TestCoordinatorsWithoutStampsAreAskedRarely(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 4, majority)
		for _, nd := range r.nodes {
			nd.stamps.fail.Store(true)
		}
		r.want("set", r.do(3, set("v")), record.Unavailable, "")
		if n := r.heard(3, message.Mutate); n <= 3 || n > 3*diskRetries {
			t.Errorf("the write was forwarded %d times", n)
		}
	})
}

func TestWriteOfAClosedClientWaitsForDisks(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const patience, sync = 2 * time.Second, 1200 * time.Millisecond
		r := newRig(t, 3, majority)
		for _, nd := range r.nodes {
			nd.opts.Timeout, nd.disk.metaDelay = patience, sync
		}
		closes := time.Now().Add(sync / 4)
		s := r.nodes[1].Open(session.Client{Abandoned: func() bool { return time.Now().After(closes) }})
		defer s.Close()
		res := make([]record.Result, 1)
		s.Execute([]record.Op{set("older")}, res)
		time.Sleep(2 * sync)
		r.want("set", res[0], record.Stored, "")
		r.want("get", r.do(0, get()), record.Found, "older")
	})
}

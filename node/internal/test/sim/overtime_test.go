package sim

import (
	"fmt"
	"testing"
	"time"

	"kai/node/internal/replication/session"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const staleProposal = "a write is acknowledged long after its proposal"

// writeThroughAStall adds keys in order through a node, while all disks take five seconds for their next syncs. The
// writes must succeed, and by proposals that are recent enough for final snapshots and the continuous backup.
func (s *stage) writeThroughAStall(origin, keys int) error {
	s.delay(func(_, to int, call *message.Call) time.Duration {
		if call.Kind == message.Mutate && to != 0 {
			return forever // a takeover would write a new version in any case
		}
		return 0
	})
	for i := range s.disks {
		s.disks[i].late.Store(true)
		time.AfterFunc(100*time.Millisecond, func() { s.disks[i].late.Store(false) })
	}
	ops, results := make([]record.Op, keys), make([]record.Result, keys)
	for i := range ops {
		ops[i] = record.Op{Kind: record.Add, Key: fmt.Append(nil, "key", i), Value: []byte("v")}
	}
	client := s.node(origin).Coordinator.Open(session.Client{InOrder: func() bool { return true }})
	defer client.Close()
	took := client.Execute(ops, results)
	for i, res := range results {
		if res.Status != record.Stored || took < 2*s.Timeout {
			return fmt.Errorf("add %d returns %v after %v: %s", i, res.Status, took, res.Detail)
		}
		var newest record.Stamp
		for _, n := range replicas {
			if enc := s.nodes[n].disk.copyRecords()[string(ops[i].Key)]; enc != nil {
				newest = max(newest, record.PeekBallot(enc).Stamp)
			}
		}
		if age := s.node(0).wall().Sub(newest.Time()); age > 2*s.Timeout {
			return fmt.Errorf("%s: %v", staleProposal, age)
		}
	}
	return nil
}

func overtimeScripts() map[string]scriptedTale {
	through := func(origin, keys int) script {
		return onStage(withSpares, func(s *stage) error { return s.writeThroughAStall(origin, keys) })
	}
	return map[string]scriptedTale{
		"a retry":          {through(0, 1), "overtime.Rewritten", staleProposal},
		"votes":            {through(4, 1), "overtime.FreshVotes", staleProposal},
		"an ordered batch": {through(0, 8), "overtime.Confirmed", staleProposal},
	}
}

func TestOvertime(t *testing.T) {
	for name, tale := range overtimeScripts() {
		t.Run(name, func(t *testing.T) { checkScript(t, tale.play) })
	}
}

func TestOvertimeMutants(t *testing.T) {
	for name, tale := range overtimeScripts() {
		t.Run(name, func(t *testing.T) { catchScript(t, tale.symptom, tale.play, tale.mutant) })
	}
}

package quorum

import (
	"testing"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Reads of one key share a result when its replicas differ, but only one of these two asks for the expiry.
func TestSecondReadOfAKeyGetsItsExpiry(t *testing.T) {
	bubble(t, func(t *testing.T) {
		r := newRig(t, 3, majority)
		write, describe := set("v"), get()
		write.Expiry, describe.Mode = 4_000_000_000, record.Describe
		r.nodes[0].wires[2].answer(message.Unreachable)
		r.want("set", r.do(0, write), record.Stored, "")
		s := r.nodes[2].Session()
		defer s.Close()
		results := make([]record.Result, 2)
		s.Execute([]record.Op{get(), describe}, results)
		if results[1].Expiry != write.Expiry {
			t.Errorf("results %+v, want the expiry %d in the second", results, write.Expiry)
		}
	})
}

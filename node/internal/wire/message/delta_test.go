package message

import (
	"testing"

	"kai/node/record"
)

func TestDeltaIsSentOnlyToNodesThatKnowIt(t *testing.T) {
	sent, want := Request{Kind: Transfer}, Delta{Since: 7, Fence: record.Ballot{Epoch: 2, Stamp: 5}}
	if sent.SetDelta(Delta{}); sent.Since() != Moving {
		t.Errorf("a plain transfer needs protocol %d", sent.Since())
	}
	sent.SetDelta(want)
	var q Request
	if _, err := ParseRequest(AppendRequest(nil, 1, &sent), &q); err != nil || q.Delta() != want {
		t.Errorf("decoded %+v (%v), want %+v", q.Delta(), err, want)
	}
	if q.Since() <= Extended {
		t.Errorf("it would be sent to a node of protocol %d", q.Since())
	}
}

// A coordinator may write under a ballot that was promised long before.
func TestDeltaHasALateWriteAtAnEarlyBallot(t *testing.T) {
	enc := record.Append(nil, []byte("k"), &record.Record{Ballot: record.Ballot{Epoch: 1, Stamp: 5}, Version: 9})
	if !(Delta{Since: 7}).Has(enc) || (Delta{Since: 10}).Has(enc) {
		t.Error("the delta does not go by the record's version")
	}
}

package message

import (
	"testing"

	"kai/node/record"
)

func TestDeltaRoundTrips(t *testing.T) {
	sent, want := Request{Kind: Transfer}, Delta{Since: 7, Fence: record.Ballot{Epoch: 2, Stamp: 5}}
	sent.SetDelta(want)
	var q Request
	if _, err := ParseRequest(AppendRequest(nil, 1, &sent), &q); err != nil || q.Delta() != want {
		t.Errorf("decoded %+v (%v), want %+v", q.Delta(), err, want)
	}
}

// A coordinator may write under a ballot that was promised long before.
func TestDeltaHasALateWriteAtAnEarlyBallot(t *testing.T) {
	enc := record.Append(nil, []byte("k"), &record.Record{Ballot: record.Ballot{Epoch: 1, Stamp: 5}, Version: 9})
	if !(Delta{Since: 7}).Has(enc) || (Delta{Since: 10}).Has(enc) {
		t.Error("the delta does not go by the record's version")
	}
}

package message

import (
	"bytes"
	"errors"
	"testing"

	"kai/node/record"
)

func TestTouchTravelsWithoutItsValue(t *testing.T) {
	key, value := []byte("key"), make([]byte, 100_000)
	enc := record.Append(nil, key, &record.Record{Kind: record.Value, Version: 2, CAS: 1, Era: 3, Value: value})
	sent := Request{Kind: Accept, Key: key, Record: enc, Touch: true, Ballot: record.Ballot{Epoch: 1, Stamp: 1}}
	var q Request
	_, err := ParseRequest(AppendRequest(nil, 1, &sent), &q)
	if err != nil || !q.Touch || q.Ballot != sent.Ballot || !bytes.Equal(q.Record, enc[:len(enc)-len(value)]) {
		t.Errorf("a record of %d bytes, touch %v: %v", len(q.Record), q.Touch, err)
	}
	for _, bad := range []Request{
		{Kind: Accept, Key: key, Record: enc, Touch: true},
		{Kind: Prepare, Key: key, Record: enc, Touch: true, Ballot: sent.Ballot},
	} {
		if _, err := ParseRequest(AppendRequest(nil, 1, &bad), &q); !errors.Is(err, ErrInvalid) {
			t.Errorf("%v at %v: %v", bad.Kind, bad.Ballot, err)
		}
	}
}

package message

import (
	"reflect"
	"testing"

	"kai/node/record"
)

func TestErasRoundTrip(t *testing.T) {
	sent, got := Request{Kind: Read, Key: []byte("k"), Era: 7}, Request{}
	_, err := ParseRequest(AppendRequest(nil, 1, &sent), &got)
	if err != nil || got.Era != 7 {
		t.Errorf("era %d, %v", got.Era, err)
	}
	var reply Reply
	if _, err := ParseReply(AppendReply(nil, 1, &Reply{Status: Nack, LaterEra: 8}), nil, &reply); reply.LaterEra != 8 {
		t.Errorf("era %d, %v", reply.LaterEra, err)
	}
}

func TestListed(t *testing.T) {
	want := Listed{
		Key: []byte("a b"), Ballot: record.Ballot{Epoch: 1, Stamp: 2}, Version: 3, CAS: 4, Flags: 5, Expiry: 6, Size: 7,
	}
	items := AppendListed(nil, &want)
	if got, rest, ok := NextListed(items); !ok || len(rest) > 0 || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %d bytes left, %v", got, len(rest), ok)
	}
	for i := range items {
		if _, _, ok := NextListed(items[:i]); ok {
			t.Errorf("accepted the first %d bytes", i)
		}
	}
}

package message

import (
	"errors"
	"reflect"
	"testing"

	"kai/node/record"
)

func TestExtendedOperationsAndResultsRoundTrip(t *testing.T) {
	key := []byte("a key\n\x00")
	op := record.Op{
		Kind: record.Incr, Key: key, Value: []byte("v"), Marks: record.Stale, Mode: record.Vivify | record.TouchFirst,
		NewExpiry: 1 << 31, Token: 1 << 63, Initial: 1 << 62,
	}
	var q Request
	_, err := ParseRequest(AppendRequest(nil, 1, &Request{Kind: Mutate, Key: key, Op: op}), &q)
	if err != nil || !reflect.DeepEqual(q.Op, op) {
		t.Errorf("decoded %+v (%v), want %+v", q.Op, err, op)
	}

	res := record.Result{Status: record.Found, Marks: record.Stale | record.Won, Expiry: 1 << 31, Value: []byte("v")}
	var r Reply
	_, err = ParseReply(AppendReply(nil, 1, &Reply{Status: OK, Result: res}), key, &r)
	if err != nil || !reflect.DeepEqual(r.Result, res) {
		t.Errorf("decoded %+v (%v), want %+v", r.Result, err, res)
	}

	op.Mode = 1 << 15
	_, err = ParseRequest(AppendRequest(nil, 1, &Request{Kind: Mutate, Key: key, Op: op}), &q)
	if !errors.Is(err, ErrInvalid) {
		t.Errorf("an unknown mode gave %v, want ErrInvalid", err)
	}
}

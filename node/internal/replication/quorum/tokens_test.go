package quorum

import (
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// casAfterASharedRound has a write that asks for its token share a round with a later one.
func casAfterASharedRound(t *testing.T, before, first record.Op) {
	r := newRig(t, 3, majority)
	last, cas := op(record.AppendTo, "!"), op(record.CompareAndSwap, "mine")
	first.Mode |= record.Describe
	last.Mode = record.Describe
	all := r.submitAll(before, first, last, op(record.Touch, ""), op(record.Add, "refused"))
	if folded := r.nodes[0].counters.Folded.Load(); folded < 4 {
		t.Fatalf("only %d mutations shared a round", folded)
	}
	if cas.CAS = all[1].res.CAS; cas.CAS == 0 {
		t.Fatal("a token of 0 turns off the binary protocol's comparison")
	}
	r.want("cas with the token of the replaced value", r.do(0, cas), record.Exists, "")
	cas.CAS = all[2].res.CAS
	r.want("cas with the last token", r.do(0, cas), record.Stored, "")
}

func TestReplacedValueHasNoValidToken(t *testing.T) {
	vivify := record.Op{Kind: record.GetAndTouch, Key: get().Key, Mode: record.Vivify | record.Claim}
	for name, ops := range map[string][2]record.Op{
		"set": {set("0"), set("1")}, "append": {set("0"), op(record.AppendTo, "1")}, "incr": {set("0"), incr()},
		"vivify": {op(record.Delete, ""), vivify},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) { casAfterASharedRound(t, ops[0], ops[1]) })
		})
	}
}

// storeAhead gives all replicas a state whose coordinator drew the version long after the ballot, by a fast clock.
func (r *rig) storeAhead() record.Version {
	version := record.NewStamp(record.Ticks(wall().Add(time.Second)), 2)
	state := record.Record{Ballot: record.Ballot{Epoch: 1, Stamp: record.NewStamp(record.Ticks(wall()), 2)}}
	first := set("old")
	first.Apply(&state, version, 0, 1<<20)
	state.Succeed(version, 0, nil)
	hash := ring.Hash(key)
	for i, n := range r.nodes {
		n.replica.Learn(&message.Call{Completion: ignore{}, Request: message.Request{
			Kind: message.Accept, Partition: ring.PartitionOf(hash, partitions), Epoch: 1, Hash: hash, Key: key,
			Record: record.Append(nil, key, &state),
		}})
		if r.state(i).CAS != version {
			r.t.Fatalf("node %d holds %+v", i, r.state(i))
		}
	}
	return version
}

func TestTokensOfAKeyRise(t *testing.T) {
	other := record.Op{Kind: record.Set, Key: []byte("other")}
	for name, write := range map[string]func(*rig){
		"prepared": func(r *rig) { r.do(0, set("new")) },
		"ordered":  func(r *rig) { r.inOrder(0, []record.Op{set("new"), other}) },
		"promised": func(r *rig) {
			r.cold(0, "cold", 400)
			r.do(0, set("new"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				r := newRig(t, 3, majority)
				late := op(record.CompareAndSwap, "late")
				late.Mode, late.CAS = record.Invalidate, r.storeAhead()
				write(r)
				r.want("get", r.do(0, get()), record.Found, "new")
				r.want("an invalidating cas with the older token", r.do(0, late), record.Stored, "")
			})
		})
	}
}

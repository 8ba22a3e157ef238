package replica

import (
	"errors"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/mutant"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// overtaken is a storage that calls after once, when it has looked up a head.
type overtaken struct {
	Storage
	after func()
}

func (o *overtaken) GetHead(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, int, bool, error) {
	head, omitted, found, err := o.Storage.GetHead(dst, p, hash, key)
	if after := o.after; after != nil {
		o.after = nil
		after()
	}
	return head, omitted, found, err
}

// writeDuringLookup stores a key again after a purge has found it dead, and before the purge takes the key's lock.
func writeDuringLookup(t *testing.T) error {
	r := newRig(t, newDisk())
	r.sumsOfNothing(0)
	r.die("key", ballot(5))
	r.purging(true, ballot(6), dead("key", ballot(5)))
	r.storage = &overtaken{r.storage, func() { // rig.ask would wait for the purge
		done := make(answered, 1)
		rec := record.Record{Ballot: ballot(9), Kind: record.Value, Version: 1, CAS: 1, Value: []byte("v")}
		key := []byte("key")
		r.Send(&message.Call{Completion: done, Request: message.Request{
			Kind: message.Accept, Key: key, Hash: ring.Hash(key), Epoch: 1, Record: record.Append(nil, key, &rec),
		}})
		<-done
	}}
	if a := r.purging(false, ballot(6), dead("key", ballot(5))); a.Reply.Status != message.OK {
		t.Fatal(a.Reply.Status)
	}
	if _, there := r.disk.records["key"]; !there {
		return errors.New("the new value is purged")
	}
	return nil
}

func TestPurgeSeesAWriteDuringItsLookup(t *testing.T) {
	if err := writeDuringLookup(t); err != nil {
		t.Error(err)
	}
}

func TestPurgeLookupMutant(t *testing.T) {
	mutant.Catch(t, "the new value is purged", func() error { return writeDuringLookup(t) }, "purge.CurrentHead")
}

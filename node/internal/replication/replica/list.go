package replica

import (
	"errors"
	"slices"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// listBytes bounds a reply to List, and listRecords the records that it may pass over.
const (
	listBytes   = 60 << 10
	listRecords = 8192
)

// Heads visits, in key order, the local records of p whose keys are greater than after. Large values may be left out;
// see store.Store.ScanHeads. It reads the disk.
func (r *Replica) Heads(p ring.Partition, after []byte, visit func(key, head []byte, omitted int) error) error {
	if r.hasLost(p) {
		return damage.ErrLost
	}
	if err := r.AwaitLoaded(p); err != nil {
		return err
	}
	return r.storage.ScanHeads(p, after, visit)
}

// readsKeys reports whether the reply to a request about one partition reaches a client.
func readsKeys(k message.Kind) bool { return k == message.Read || k == message.List }

// list answers List with the next page of client values that are not flushed.
func (r *Replica) list(call *message.Call, patient bool) {
	if !r.scannable(call, patient) {
		return
	}
	items, era, seen := call.Room[:0], r.Era(), 0
	var cursor []byte
	err := r.Heads(call.Partition, field.Cursor(&call.Request), func(key, head []byte, omitted int) error {
		if record.Holds(key, head) > 0 && !record.Flushed(key, head, era) {
			var rec record.Record
			record.View(head, &rec)
			items = message.AppendListed(items, &message.Listed{
				Key: key, Ballot: rec.Ballot, Version: rec.Version, CAS: rec.CAS,
				Flags: rec.Flags, Expiry: rec.Expiry, Size: uint32(len(rec.Value) + omitted),
			})
		}
		if seen++; len(items) < listBytes && seen < listRecords {
			return nil
		}
		cursor = slices.Clone(key)
		return errPageFull
	})
	switch {
	case err != nil && !errors.Is(err, errPageFull):
		r.refuse(call, err)
	case r.admit(call): // again, because the partition may have moved away and been dropped during the scan
		call.Reply.Items, call.Room = items, items
		field.SetNextCursor(&call.Reply, cursor)
	}
	call.Completion.Done(call)
}

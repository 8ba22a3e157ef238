package replica

import (
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// sizing is a disk that knows the sizes of its values without reading them.
type sizing struct {
	Storage
	disk *disk
}

func (d sizing) Preload(_ ring.Partition, _ uint64, key []byte, limit int) int {
	if size := int(record.Holds(key, d.disk.records[string(key)])); size > limit {
		return size
	}
	return 0
}

func TestAHoldOnALargeValueIsRefusedWithItsSize(t *testing.T) {
	const size = 2 * maxHeldBytes
	for name, place := range map[string]func(*rig){
		"in memory": func(*rig) {},
		"on disk":   func(r *rig) { r.disk.cold = true },
		"on disk, unread": func(r *rig) {
			r.disk.cold, r.disk.broken = true, errDisk
			r.storage = sizing{r.storage, r.disk}
		},
	} {
		// A coordinator of release 0.3.0 names no limit.
		for _, limit := range []message.Before{{}, {Known: true, Holds: size - 1}} {
			r := newRig(t, newDisk())
			r.accept(ballot(1), record.Ballot{}, string(make([]byte, size-len(key))))
			place(r)
			hold := r.ask(message.Request{Kind: message.Prepare, Hold: true, Ballot: ballot(2), Before: limit})
			r.want(name, hold, message.Busy, record.Ballot{}, nil)
			if hold.Reply.Result.Number != size || r.holds.count.Load() != 0 {
				t.Errorf("%s: reported %d bytes, and has %d holds",
					name, hold.Reply.Result.Number, r.holds.count.Load())
			}
		}
	}
}

package replica

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// holds are the records with values on the disk, and the bytes of their keys and values.
func (d *disk) holds() (records, bytes uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for key, enc := range d.records {
		var rec record.Record
		if record.View(enc, &rec); rec.Kind == record.Value && len(key) <= record.MaxKey {
			records++
			bytes += uint64(len(key) + len(rec.Value))
		}
	}
	return records, bytes
}

func (r *rig) wantHeld(when string) {
	r.t.Helper()
	records, bytes := r.Held()
	if wantRecords, wantBytes := r.disk.holds(); records != wantRecords || bytes != wantBytes {
		r.t.Fatalf("%s: %d records of %d bytes, want %d of %d", when, records, bytes, wantRecords, wantBytes)
	}
}

// heldRig is a rig whose disk, which has one partition only, holds nothing of the others.
func heldRig(t *testing.T, d *disk) *rig {
	r := newRig(t, d)
	for p := ring.Partition(1); int(p) < len(r.parts); p++ {
		r.sumsOfNothing(p)
	}
	return r
}

// random is a write of one of 400 keys at b: of a value mostly, else of a tombstone.
func random(rnd *rand.Rand, b record.Ballot) message.Request {
	k := fmt.Appendf(nil, "key%d", rnd.IntN(400))
	if rnd.IntN(50) == 0 {
		k = []byte(strings.Repeat("x", record.MaxInternalKey)) // Kai's own
	}
	rec := record.Record{Ballot: b, Kind: record.Value, Version: b.Stamp, CAS: 1, Value: make([]byte, rnd.IntN(100))}
	if rnd.IntN(3) == 0 {
		rec.Kind, rec.Value = record.Tombstone, nil
	}
	return message.Request{Kind: message.Accept, Key: k, Record: record.Append(nil, k, &rec)}
}

func TestHeld(t *testing.T) {
	d := newDisk()
	rnd := rand.New(rand.NewPCG(1, 2))
	at := 0
	for life := range 3 {
		r := heldRig(t, d)
		d.cold = life == 2
		for i := range 1000 {
			if i == 300 { // what was written before, in this life and in earlier ones, is counted now
				r.sumsNow()
			}
			at++
			d.refuse = nil
			if i%7 == 0 {
				d.refuse = errFull
			}
			q := random(rnd, ballot(at))
			r.ask(q)
			if d.refuse = nil; i%5 == 0 {
				b := record.PeekBallot(q.Record)
				r.purging(true, ballot(at+1), dead(string(q.Key), b))
				r.purging(false, ballot(at+1), dead(string(q.Key), b))
				at++
			}
			if i >= 300 {
				r.wantHeld(fmt.Sprintf("life %d, write %d", life, i))
			}
		}
	}
	r := heldRig(t, d)
	r.sumsNow()
	r.table.conf.Members = []ring.NodeID{"other"} // the partition moves away
	r.parts[0].serves.Store(0)
	for more := true; more; {
		var err error
		if more, err = r.Drop(0); err != nil {
			t.Fatal(err)
		}
		n, size := r.held.total()
		if records, bytes := r.disk.holds(); uint64(n) != records || uint64(size) != bytes {
			t.Fatalf("%d records of %d bytes, want %d of %d", n, size, records, bytes)
		}
	}
}

// A node that starts counts one partition after the other, and takes those it has for the others, too.
func TestHeldIsEstimated(t *testing.T) {
	d := newDisk()
	r := newRig(t, d)
	if records, bytes := r.Held(); records != 0 || bytes != 0 {
		t.Errorf("%d records of %d bytes before any is counted", records, bytes)
	}
	for i := range 100 {
		r.putAt(fmt.Sprintf("key%d", i), ballot(1))
	}
	r.sumsNow()
	records, bytes := d.holds()
	if got, gotBytes := r.Held(); got != 4*records || gotBytes != 4*bytes {
		t.Errorf("%d records of %d bytes by one of four partitions with %d of %d", got, gotBytes, records, bytes)
	}
}

func TestHeldAmongWriters(t *testing.T) {
	d := newDisk()
	r := heldRig(t, d)
	var writers sync.WaitGroup
	for w := range 4 {
		writers.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(w), 9))
			for i := range 500 {
				call(r, random(rnd, ballot(1+4*i+w)))
				if i%50 == 0 {
					if _, err := r.scanSums(0); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	writers.Wait()
	r.sumsNow()
	r.wantHeld("in the end")
}

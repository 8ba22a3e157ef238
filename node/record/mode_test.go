package record

import (
	"encoding/binary"
	"errors"
	"testing"
)

func TestOnlyMarkedRecordsUseTheNewFormat(t *testing.T) {
	key := []byte("k")
	for marks, want := range map[Marks]byte{0: 1, Stale: 2, Claimed: 2, Stale | Claimed: 2} {
		r := live("v")
		r.Marks, r.CAS = marks, 1<<63 // a chosen token needs no new format
		enc := Append(nil, key, &r)
		var got Record
		if err := Decode(key, enc, &got); err != nil || got.Marks != marks || got.CAS != r.CAS || enc[0] != want {
			t.Errorf("marks %d: decoded %+v (%v) from format %d", marks, got, err, enc[0])
		}
		enc[0] = 3 - want
		binary.LittleEndian.PutUint32(enc[4:], checksum(key, enc))
		if err := Check(key, enc); !errors.Is(err, ErrCorrupt) {
			t.Errorf("marks %d in format %d: %v", marks, enc[0], err)
		}
	}
}

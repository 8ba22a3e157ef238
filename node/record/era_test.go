package record

import (
	"bytes"
	"testing"
	"time"
)

func TestEraEncoding(t *testing.T) {
	key := []byte("k")
	want := Record{Kind: Value, Marks: Stale, Era: 7, Version: 100, CAS: 3, Value: []byte("value")}
	for id := range Version(2 * MaxRecent) {
		want.Succeed(101+id, 0, nil)
	}
	enc := Append(nil, key, &want)
	if len(enc) != want.Size() || len(enc)-len(want.Value) > Overhead || enc[0] == format || Holds(key, enc) != 6 {
		t.Errorf("format %d, %d bytes, holds %d", enc[0], len(enc), Holds(key, enc))
	}
	for _, era := range []uint32{7, 0} {
		var got Record
		if err := Decode(key, enc, &got); err != nil {
			t.Fatal(err)
		}
		if want.Era = era; PeekEra(enc) != era || !bytes.Equal(Append(nil, key, &got), Append(nil, key, &want)) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		ResetEra(key, enc)
	}
}

func TestOnlyEarlierClientValuesAreFlushed(t *testing.T) {
	for _, c := range []struct {
		key  []byte
		r    Record
		want bool
	}{
		{[]byte("k"), Record{Kind: Value}, true},
		{[]byte("k"), Record{Kind: Value, Era: 1}, true},
		{[]byte("k"), Record{Kind: Value, Era: 2}, false},
		{[]byte("k"), Record{Kind: Value, Era: 3}, false},
		{[]byte("k"), Record{Kind: Tombstone}, false},
		{CutoffKey(), Record{Kind: Value}, false},
	} {
		if Flushed(c.key, Append(nil, c.key, &c.r), 2) != c.want || c.r.Flush(c.key, 2) != c.want {
			t.Errorf("%.20s in era %d: want flushed %v", c.key, c.r.Era, c.want)
		}
	}
}

func TestTimedEraSparesLaterValues(t *testing.T) {
	key, end := []byte("k"), time.Unix(1800000000, 0)
	for written, want := range map[time.Duration]bool{-time.Hour: true, 0: true, EraUnit: false, time.Hour: false} {
		r := Record{Kind: Value, Era: 5, Version: NewStamp(Ticks(end.Add(written)), 0xffff)}
		if Flushed(key, Append(nil, key, &r), EraAfter(end)) != want || r.Flush(key, EraAfter(end)) != want {
			t.Errorf("written %v after the era's time: want flushed %v", written, want)
		}
	}
	if first, last := EraAfter(time.Time{}), EraAfter(end.AddDate(100, 0, 0)); !TimedEra(first) || last != 1<<32-1 {
		t.Errorf("eras range from %d to %d", first, last)
	}
}

func TestCutoffFormat(t *testing.T) {
	for text, want := range map[string]Cutoff{
		"era 3 delay 0 due 0":                             {Era: 3},
		"era 0 delay 2000000000 due 1800000000000001":     {Delay: 2 * time.Second, Due: time.Unix(1800000000, 1000)},
		"era 3 delay 0 due 0 announced":                   {Era: 3, Announced: true},
		"era 3 delay 0 due 0 next 4 sequence 5":           {Era: 3, Next: 4, Sequence: 5},
		"era 3 delay 0 due 0 next 0 sequence 5 announced": {Era: 3, Sequence: 5, Announced: true},
	} {
		if got := ParseCutoff([]byte(text)); got != want || string(want.Encode()) != text {
			t.Errorf("%s: parsed as %+v, encoded as %s", text, got, want.Encode())
		}
	}
	if got := ParseCutoff([]byte("JBSWY3DPEHPK3PXPJBSWY3DPEH")); got != (Cutoff{}) {
		t.Errorf("a token parsed as %+v", got)
	}
}

// After a recovery, a survivor may reclaim a flushed value before the restore brings the write that had replaced it.
func TestReclaimingHidesNoLaterWriteFromARestore(t *testing.T) {
	const older, flushed, written, reclaimed, now = 4, 5, 7, 9, 11
	key := []byte("k")
	restores := func(r Record, v Version) bool {
		_, changed := (&Op{Kind: Restore, Value: []byte("new"), Delta: uint64(v)}).Apply(&r, now, 0, 10)
		return changed
	}
	for _, keepFrom := range []Version{0, reclaimed} {
		value := Record{Kind: Value, Version: flushed, CAS: flushed}
		r := value
		r.Flush(key, 1)
		r.Succeed(reclaimed, keepFrom, nil)
		if !restores(r, written) || restores(r, flushed) || restores(r, older) {
			t.Errorf("%+v must yield to version %d and to no earlier one", r, written)
		}
		touched := Record{Kind: Value, Version: reclaimed, CAS: flushed}
		if touched.Flush(key, 1); restores(touched, written) {
			t.Error("a restore replaced a flushed value that was newer, but not reclaimed yet")
		}
		for _, token := range []Version{0, flushed} {
			r = value
			(&Op{Kind: Delete, Token: token}).Apply(&r, reclaimed, 0, 10)
			r.Succeed(reclaimed, keepFrom, nil)
			if restores(r, written) {
				t.Errorf("a restore undid a later delete with token %d", token)
			}
		}
	}
}

package datactl

import (
	"bytes"
	"errors"
	"testing"
)

func TestLargeValuesAreEncodedLikeSmallOnes(t *testing.T) {
	for _, unit := range []string{"é\"<€\n\u200b", "\xff\x00"} {
		r := Record{Key: []byte(`k""`), Value: bytes.Repeat([]byte(unit), partBytes/len(unit)+9), Flags: 3, Expires: 4}
		j := jsonRecord{Key: new(string(r.Key)), Flags: r.Flags, Expires: r.Expires}
		j.Value, j.ValueBase64 = textOrBase64(r.Value)
		var inParts, atOnce bytes.Buffer
		a, b := NewWriter(&inParts), NewWriter(&atOnce)
		if err := errors.Join(a.Record(r), a.Flush(), b.encoder.Encode(j), b.Flush()); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(inParts.Bytes(), atOnce.Bytes()) {
			t.Errorf("the line for a value of %q differs: %d bytes, want %d", unit, inParts.Len(), atOnce.Len())
		}
	}
}

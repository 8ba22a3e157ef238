package backup

import (
	"bytes"
	"errors"
	"testing"
)

func ringOf(t *testing.T, seeds ...byte) *Key {
	t.Helper()
	var raws [][]byte
	for _, seed := range seeds {
		raws = append(raws, bytes.Repeat([]byte{seed}, KeySize))
	}
	k, err := NewKeyRing(raws...)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func TestWrappedObjects(t *testing.T) {
	raw := AppendRecord(nil, []byte("key"), bytes.Repeat([]byte("secret"), 100))
	plain, old := &Bucket{}, &Bucket{Key: ringOf(t, 1)}
	for name, c := range map[string]struct {
		writer, reader *Bucket
		as             string
		want           error
	}{
		"plain":             {plain, plain, "a", nil},
		"encrypted":         {old, old, "a", nil},
		"rotated":           {old, &Bucket{Key: ringOf(t, 2, 1, 2)}, "a", nil},
		"dropped key":       {old, &Bucket{Key: ringOf(t, 2, 3)}, "a", ErrKey},
		"no key":            {old, plain, "a", ErrKey},
		"renamed":           {old, old, "b", ErrDamaged},
		"plaintext":         {plain, old, "a", ErrUnauthenticated},
		"allowed plaintext": {plain, &Bucket{Key: old.Key, AllowUnauthenticated: true}, "a", nil},
	} {
		stored := c.writer.WrapObject("a", raw)
		got, err := c.reader.OpenObject(c.as, stored)
		if !errors.Is(err, c.want) || err == nil && !bytes.Equal(got, raw) {
			t.Errorf("%s: %d bytes, %v; want %v", name, len(got), err, c.want)
		}
		if id, err := CheckObject("a", stored); err != nil || id != c.writer.Key.ID() {
			t.Errorf("%s: key %q, %v", name, id, err)
		}
		for i := range stored {
			flipped := bytes.Clone(stored)
			flipped[i] ^= 1
			for _, damaged := range [][]byte{flipped, stored[:i]} {
				if _, err := c.reader.OpenObject("a", damaged); !errors.Is(err, ErrDamaged) {
					t.Fatalf("%s: damage at byte %d: %v", name, i, err)
				}
			}
		}
	}
}

package backup

import (
	"bytes"
	"context"
	"fmt"
	"slices"
)

// Lookup is the plan for reading one key of a snapshot.
type Lookup struct {
	manifest *Manifest
	sheet    *sheet
	leaf     int
	// key is nil if the whole leaf is read. Otherwise only the candidates may have it, the newest first.
	key        []byte
	candidates []candidate
}

// candidate is a block, or an undivided frame, that has a row with a key's tag.
type candidate struct{ piece, block int }

// Lookup plans the read of a key in its leaf, or of the whole leaf if key is nil. It makes no request, and fails only
// if the index was moved to a file that is faulty.
func (x *Index) Lookup(leaf int, key []byte) (*Lookup, error) {
	s, err := x.sheetOf(leaf)
	if err != nil {
		return nil, err
	}
	l := &Lookup{manifest: x.manifest, sheet: s, leaf: leaf}
	if key == nil || !s.located() {
		return l, nil
	}
	tag := tagOf(key)
	for i, loc := range slices.Backward(s.locators) {
		for _, r := range loc.runs {
			if r.has(tag) {
				l.candidates = append(l.candidates, candidate{i, r.block})
			}
		}
	}
	sameRead := len(l.candidates) > 0 && len(s.locators) == 1 && len(s.locators[0].blocks) == 0
	if !sameRead {
		l.key = key
	}
	return l, nil
}

// located reports whether locators cover all rows of the leaf. Only then does a missing tag prove a key absent.
func (s *sheet) located() bool {
	var tags int64
	for _, l := range s.locators {
		if l == nil || len(l.runs) == 0 {
			return false
		}
		for _, r := range l.runs {
			tags += int64(len(r.tags) / tagBytes)
		}
	}
	return tags >= s.leaves[0].records
}

// Whole reports whether Read returns all records of the leaf. It does if that costs no more than the key's alone, or if
// an earlier release wrote a part of the leaf.
func (l *Lookup) Whole() bool { return l.key == nil }

// Cost is the memory that Read takes.
func (l *Lookup) Cost() (bytes int64) {
	if l.Whole() {
		for _, f := range l.sheet.frames {
			bytes += f.Length + f.Raw
		}
		return bytes
	}
	for _, c := range l.candidates {
		ref := l.refOf(c)
		bytes = max(bytes, ref.Length+ref.Raw)
	}
	return bytes
}

func (l *Lookup) refOf(c candidate) Ref {
	f, blocks := l.sheet.frames[c.piece].Ref, l.sheet.locators[c.piece].blocks
	if len(blocks) == 0 {
		return f
	}
	k := blocks[c.block]
	return Ref{Pack: f.Pack, Offset: f.Offset + k.offset, Length: k.length, Raw: k.raw, Sum: k.sum}
}

// Read returns the key's record if it has one, or all records of the leaf, as Restore would. They share memory with
// other records.
func (l *Lookup) Read(ctx context.Context, b *Bucket) ([]Item, error) {
	b, err := b.reader(l.manifest)
	if err != nil {
		return nil, err
	}
	if l.Whole() {
		return l.readLeaf(ctx, b)
	}
	for _, c := range l.candidates {
		r, found, err := l.search(ctx, b, c)
		switch {
		case err != nil:
			return nil, err
		case found && r.removed:
			return nil, nil
		case found:
			return []Item{r.Item}, nil
		}
	}
	return nil, nil
}

func (l *Lookup) readLeaf(ctx context.Context, b *Bucket) (items []Item, err error) {
	_, err = l.sheet.read(ctx, b, keySet{}, func(r row) {
		if !r.removed && !r.superseded {
			items = append(items, r.Item)
		}
	}, func() error { return nil }, nil)
	if err != nil {
		return nil, err
	}
	if want := l.sheet.leaves[0].records; int64(len(items)) != want {
		return nil, fmt.Errorf("%w: leaf %d has %d records instead of %d", ErrDamaged, l.leaf, len(items), want)
	}
	return items, nil
}

// search looks for the key's row in the part of a piece that lies in one block.
func (l *Lookup) search(ctx context.Context, b *Bucket, c candidate) (r row, found bool, err error) {
	f, loc, p := l.sheet.frames[c.piece], l.sheet.locators[c.piece], l.sheet.leaves[0].pieces[c.piece]
	ref := l.refOf(c)
	stored := fetchRun(ctx, b, []Ref{ref}, []int{0}, nil).frames[0]
	var raw []byte
	switch {
	case stored.err != nil:
		err = stored.err
	case len(loc.blocks) == 0:
		raw, _, err = b.open(ref, stored.frame)
	default:
		raw, err = b.openBlock(ref, stored.frame, loc.nonce, loc.blocks[c.block].offset)
		p.offset -= int(loc.blocks[c.block].rawOffset)
	}
	if err != nil {
		return r, false, packError{f.Pack, err}
	}
	clip := func(offset int) int { return min(max(offset, 0), len(raw)) }
	for rest := raw[clip(p.offset):clip(p.offset+p.length)]; len(rest) > 0; {
		if r, rest, err = l.sheet.nextRow(f, rest); err != nil || bytes.Equal(r.Key, l.key) {
			return r, err == nil, err
		}
	}
	return r, false, nil
}

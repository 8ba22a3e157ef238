package datactl

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
)

// maxGroups bounds the prefixes that Usage tells apart.
const maxGroups = 100_000

// Amount counts live records, and the bytes of their keys and values.
type Amount struct {
	Records int64 `json:"records"`
	Bytes   int64 `json:"bytes"`
}

func (a *Amount) add(other Amount) {
	a.Records += other.Records
	a.Bytes += other.Bytes
}

// Group is the records whose keys share a prefix.
type Group struct {
	Prefix string `json:"prefix"`
	Amount
}

// Usage is what a listing found. The groups and Other add up to Total.
type Usage struct {
	// Groups are sorted by bytes, the largest first.
	Groups []Group `json:"prefixes"`
	Other  Amount  `json:"other"`
	Total  Amount  `json:"total"`
	// Overflowed means that there were too many prefixes, so Other may hide a large one.
	Overflowed bool `json:"overflowed,omitempty"`
}

// Usage groups the keys that start with prefix by their text up to the first separator after it, and returns the top
// groups. Keys without that separator form the group of prefix itself. It keeps the pace of Matching.
func (s Server) Usage(ctx context.Context, prefix, separator string, top int, progress func(int64)) (Usage, error) {
	var p *pacer
	if s.allowance.scarce() {
		p = s.slowestPacer()
	}
	u, index, seen := Usage{Groups: []Group{}}, map[string]int{}, int64(0)
	err := s.list(ctx, "", func(l listed) (err error) {
		if p == nil { // the user may read whatever starts with a listed key
			if p, err = s.newPacer(ctx, string(l.key)); err != nil {
				return err
			}
		}
		seen++
		progress(seen)
		if rest, ok := bytes.CutPrefix(l.key, []byte(prefix)); ok {
			end := len(prefix)
			if at := bytes.Index(rest, []byte(separator)); at >= 0 {
				end += at + len(separator)
			}
			u.count(index, l.key[:end], Amount{1, l.size})
		}
		return p.spend(ctx, listCost)
	})
	if p != nil {
		p.stop()
	}
	slices.SortFunc(u.Groups, func(a, b Group) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), strings.Compare(a.Prefix, b.Prefix))
	})
	top = min(top, len(u.Groups))
	for _, g := range u.Groups[top:] {
		u.Other.add(g.Amount)
	}
	u.Groups = u.Groups[:top]
	return u, err
}

// count adds to the group of prefix. index has the position of each group.
func (u *Usage) count(index map[string]int, prefix []byte, a Amount) {
	u.Total.add(a)
	switch i, known := index[string(prefix)]; {
	case known:
		u.Groups[i].add(a)
	case len(u.Groups) < maxGroups:
		g := Group{string(prefix), a}
		index[g.Prefix] = len(u.Groups)
		u.Groups = append(u.Groups, g)
	default:
		u.Other.add(a)
		u.Overflowed = true
	}
}

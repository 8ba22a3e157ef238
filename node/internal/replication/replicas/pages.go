package replicas

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Row is a key and its encoded record, which has passed its checksum.
type Row struct{ Key, Record []byte }

// Page is a run of a replica's records in key order. Its memory belongs to the caller.
type Page struct {
	Rows []Row
	// Bytes is the encoded size of the rows.
	Bytes int
	// Fence is the replica's purge fence, read after the rows.
	Fence record.Ballot
}

// sampleRows is how many rows of a page predict the number of the others.
const sampleRows = 64

// ParsePage verifies and decodes the items of a reply to Transfer. The rows alias items.
func ParsePage(items []byte) (page Page, more bool, err error) {
	rest, more, ok := message.OpenPage(items)
	if !ok || more && len(rest) == 0 {
		return Page{}, false, errors.New("malformed page")
	}
	page.Bytes = len(rest)
	for len(rest) > 0 {
		var row Row
		if row.Key, row.Record, rest, ok = message.NextRow(rest); !ok {
			return Page{}, false, record.ErrCorrupt
		}
		if len(page.Rows) == sampleRows {
			page.Rows = slices.Grow(page.Rows, len(rest)*(sampleRows+2)/(page.Bytes-len(rest)))
		}
		page.Rows = append(page.Rows, row)
	}
	return page, more, nil
}

// Pager iterates over the pages of a Source. It requests a page only in Next, so the caller sets the pace.
type Pager struct {
	source  Source
	request message.Request
	done    bool
}

// Pages returns a Pager for the records in some leaves. With nil it returns all records, which a replica allows only
// while it is an old member of a move.
func (s Source) Pages(leaves *message.LeafSet) *Pager {
	q := message.Request{Kind: message.Transfer, Partition: s.Partition, Epoch: s.Epoch, Trace: s.Trace}
	if leaves != nil {
		q.Items = leaves[:]
	}
	return &Pager{source: s, request: q}
}

// Delta is Pages for the records that d selects. The pages may hold other records of those leaves too.
func (s Source) Delta(leaves *message.LeafSet, d message.Delta) *Pager {
	p := s.Pages(leaves)
	p.request.SetDelta(d)
	return p
}

// Registers returns a Pager for the cluster's own records, which a replica serves even if it withholds the partition.
func (s Source) Registers() *Pager {
	p := s.Pages(AllLeaves())
	field.RegistersOnly.Set(&p.request, true)
	return p
}

// More reports whether Next has another page. The last page may be empty.
func (p *Pager) More() bool { return !p.done }

// After returns the last key that Next has returned, or nil.
func (p *Pager) After() []byte { return field.Cursor(&p.request) }

// Next fetches the next page. An error leaves the position unchanged.
func (p *Pager) Next(ctx context.Context) (Page, error) {
	s := p.source
	reply := s.Ask(ctx, s.Node, p.request)
	page, more, err := ParsePage(reply.Items)
	if reply.Status != message.OK {
		err = failure(ctx, reply.Status)
	}
	if err != nil {
		return Page{}, fmt.Errorf("cannot read records of partition %d from node %s: %w", s.Partition, s.Node, err)
	}
	if n := len(page.Rows); n > 0 {
		field.SetCursor(&p.request, slices.Clone(page.Rows[n-1].Key))
	}
	page.Fence, p.done = field.ReplicaFence(&reply), !more
	return page, nil
}

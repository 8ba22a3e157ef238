package continuous

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// maxScans bounds the scans that a node runs at once.
	maxScans = 4
	// scanRecords bounds the records that one request examines.
	scanRecords = 20_000
)

var errPageFull = errors.New("page full")

// Serve answers a message.Changes request without blocking. A nil Log, which stands for a node without continuous
// backup, refuses it.
func (l *Log) Serve(call *message.Call) {
	call.Reply = message.Reply{Status: message.Invalid}
	if items := call.Request.Items; l != nil && len(items) > 0 {
		switch op, body := items[0], items[1:]; {
		case op == opPoll:
			call.Reply = l.answerPoll(body)
		case op == opConfirm:
			call.Reply = l.answerConfirm(body, bytes.Equal(field.VerifiedBucket(&call.Request), l.location[:]))
		case op == opDiscard:
			call.Reply = l.answerDiscard(body)
		case op == opProof:
			call.Reply = l.answerProof(field.Sender(&call.Request), body)
		case op == opScan && len(body) == 8 && l.exists(call.Partition):
			since := time.Unix(0, int64(binary.LittleEndian.Uint64(body)))
			answerLater(call, l.scans, func(q *message.Request) message.Reply {
				return l.scanPage(q.Partition, q.Epoch, field.Cursor(q), since)
			})
			return
		case op == opRead && l.exists(call.Partition):
			answerLater(call, l.reads, func(q *message.Request) message.Reply {
				return l.readPage(q.Partition, q.Epoch, q.Items[1:])
			})
			return
		}
	}
	call.Completion.Done(call)
}

func (l *Log) exists(p ring.Partition) bool { return int(p) < l.o.Partitions }

// follows reports whether this node votes in an epoch of p, and whether it is a full rather than an incoming member.
func (l *Log) follows(p ring.Partition, epoch uint32) (current, member bool) {
	c := l.o.Configuration(p)
	current = c.Epoch == epoch && c.Has(l.o.Self) && l.o.Voting()
	return current, current && slices.Contains(c.Members, l.o.Self)
}

func (l *Log) answerPoll(body []byte) message.Reply {
	queries, ok := decodeAll[query](body)
	if !ok || slices.ContainsFunc(queries, func(q query) bool { return !l.exists(q.Partition) }) {
		return message.Reply{Status: message.Invalid}
	}
	var reply []byte
	now := l.o.Wall()
	for _, q := range queries {
		var head pageHead
		var entries []byte
		current, member := l.follows(q.Partition, q.Epoch)
		if member {
			head, entries = l.o.Journal.read(q.Partition, q.Offset, pageBytes-len(reply), now)
		}
		if current {
			head.Current, head.Now, head.Mark = true, now.UnixNano(), l.mark(q.Partition)
		}
		head.Length = uint32(len(entries))
		if reply = append(encode(reply, &head), entries...); len(reply) >= pageBytes {
			break
		}
	}
	return message.Reply{Status: message.OK, Items: reply}
}

func (l *Log) answerConfirm(body []byte, vouched bool) message.Reply {
	receipts, ok := decodeAll[receipt](body)
	if !ok || slices.ContainsFunc(receipts, func(r receipt) bool { return !l.exists(r.Partition) }) {
		return message.Reply{Status: message.Invalid}
	}
	l.learn(receipts, vouched) // first: whoever finds entries gone must find the mark that covers them
	for _, r := range receipts {
		l.o.Journal.release(r)
	}
	return message.Reply{Status: message.OK}
}

func (l *Log) answerDiscard(body []byte) message.Reply {
	recordings, ok := decodeAll[recording](body)
	if !ok || slices.ContainsFunc(recordings, func(r recording) bool { return !l.exists(r.Partition) }) {
		return message.Reply{Status: message.Invalid}
	}
	for _, r := range recordings {
		l.o.Journal.discard(r)
	}
	return message.Reply{Status: message.OK}
}

// answerLater completes a call that reads the disk on a goroutine of its own, or at once if all slots are taken.
func answerLater(call *message.Call, slots chan struct{}, answer func(*message.Request) message.Reply) {
	select {
	case slots <- struct{}{}:
	default:
		call.Reply.Status = message.Busy
		call.Completion.Done(call)
		return
	}
	call = call.Keep()
	go func() {
		call.Reply = answer(&call.Request)
		<-slots
		call.Completion.Done(call)
	}()
}

// proposal returns when a state was proposed. The ballot alone would not do, because a promise may be used long after
// it was given.
func proposal(head []byte) record.Stamp {
	return max(record.PeekBallot(head).Stamp, record.PeekVersion(head))
}

// scanned is one page of a scan.
type scanned struct {
	entries  []byte
	last     []byte // the key to continue after, or nil at the end
	examined int
}

// scanLocal lists one page of the records that were proposed since a time, in place of a journal that lacks them.
func (l *Log) scanLocal(p ring.Partition, after []byte, since time.Time) (page scanned, err error) {
	ticks := record.Ticks(since)
	err = l.o.Scan(p, after, func(key, head []byte) error {
		if proposal(head).Ticks() >= ticks {
			page.entries = appendEntry(page.entries, key, record.PeekBallot(head))
		}
		if page.examined++; page.examined < scanRecords && len(page.entries) < pageBytes {
			return nil
		}
		page.last = slices.Clone(key)
		return errPageFull
	})
	if errors.Is(err, errPageFull) {
		err = nil
	}
	return page, err
}

// scanPage answers opScan. It holds the answer back to give way to clients, but only for the first half of the time
// that the asking node waits: a timeout would make that node scan the partition again.
func (l *Log) scanPage(p ring.Partition, epoch uint32, after []byte, since time.Time) message.Reply {
	ctx, cancel := context.WithTimeout(l.stopped, scanTimeouts*l.o.Timeout/2)
	defer cancel()
	page, err := l.scanLocal(p, after, since)
	if err != nil {
		return message.Reply{Status: message.Corrupt}
	}
	if l.o.GiveWay != nil {
		l.o.GiveWay(ctx, recordCost*page.examined)
	}
	if _, member := l.follows(p, epoch); !member { // the partition may have been dropped during the scan
		return message.Reply{Status: message.NotReplica}
	}
	items := slices.Concat([]byte{byte(len(page.last))}, page.last, page.entries)
	return message.Reply{Status: message.OK, Items: items}
}

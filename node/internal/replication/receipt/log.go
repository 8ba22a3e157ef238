package receipt

import (
	"encoding/binary"
	"sync"

	"kai/node/record"
)

const (
	// A Log has two buffers in each shard, 4 MiB in all. That is 35,000 to 70,000 notes of single writes.
	shards      = 8
	bufferBytes = 256 << 10
	// entryHead is the key's hash (8) and the length of the note (4).
	entryHead = 12
	// maxAnswer bounds the answer to a query, but for its last note.
	maxAnswer = 128 << 10
)

// Log holds the latest notes that a replica has received, in memory. The zero Log is ready, and safe for concurrent
// use. It has no index: every write adds to it, and only a takeover reads it.
type Log struct{ shards [shards]shard }

type shard struct {
	mu           sync.Mutex
	newer, older []byte
	_            [8]byte // completes a cache line
}

// Add keeps a copy of the note of a proposal for the key with the given hash.
func (l *Log) Add(hash uint64, note []byte) {
	if len(note) < noteHead || len(note) > bufferBytes-entryHead {
		return
	}
	s := &l.shards[hash%shards]
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.newer)+entryHead+len(note) > bufferBytes {
		s.newer, s.older = s.older[:0], s.newer
	}
	s.newer = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint64(s.newer, hash), uint32(len(note)))
	s.newer = append(s.newer, note...)
}

// Query returns the question about tickets, of which there is at least one: the earliest After (8), and each ID (8).
func Query(tickets []Ticket) []byte {
	query, after := make([]byte, 8, 8+8*len(tickets)), tickets[0].After
	for _, t := range tickets {
		query, after = binary.LittleEndian.AppendUint64(query, t.ID), min(after, t.After)
	}
	binary.LittleEndian.PutUint64(query, uint64(after))
	return query
}

// Answer returns the key's notes that a search for the query's tickets may need, each behind its length (4). It leaves
// out the receipts of other tickets.
func (l *Log) Answer(hash uint64, query []byte) (answer []byte) {
	if len(query) < 8 {
		return nil
	}
	after, asked := record.Stamp(binary.LittleEndian.Uint64(query)), map[uint64]bool{}
	for ids := query[8:]; len(ids) >= 8; ids = ids[8:] {
		asked[binary.LittleEndian.Uint64(ids)] = true
	}
	s := &l.shards[hash%shards]
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, rest := range [...][]byte{s.newer, s.older} {
		for len(rest) > 0 && len(answer) < maxAnswer {
			key, end := binary.LittleEndian.Uint64(rest), entryHead+int(binary.LittleEndian.Uint32(rest[8:]))
			n := note(rest[entryHead:end])
			if rest = rest[end:]; key != hash || max(n.version(), n.before()) <= after {
				continue
			}
			at := len(answer)
			answer = append(append(answer, 0, 0, 0, 0), n[:noteHead]...)
			for id, receipt := range n.receipts {
				if asked[id] {
					answer = append(answer, receipt...)
				}
			}
			binary.LittleEndian.PutUint32(answer[at:], uint32(len(answer)-at-4))
		}
	}
	return answer
}

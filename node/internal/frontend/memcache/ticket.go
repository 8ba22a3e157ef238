package memcache

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"slices"
)

// lateTicket delays a TLS 1.3 session ticket until the first reply. crypto/tls sends it right behind its Finished
// message, where Amazon's ElastiCache Java client discards it, and then cannot decrypt the records that follow.
type lateTicket struct {
	issued bool   // the next write ends with the ticket
	record []byte // the ticket, while it is withheld
}

// wrapSession returns a tls.Config.WrapSession that notes the ticket. keys has the ticket keys of all connections.
func (t *lateTicket) wrapSession(keys *tls.Config) func(tls.ConnectionState, *tls.SessionState) ([]byte, error) {
	return func(state tls.ConnectionState, session *tls.SessionState) ([]byte, error) {
		t.issued = state.Version == tls.VersionTLS13 // in TLS 1.2 the ticket is part of the handshake
		return keys.EncryptTicket(state, session)
	}
}

// arrange returns what is to be written in place of whole records.
func (t *lateTicket) arrange(records []byte) []byte {
	switch {
	case t.issued:
		last := 0
		for next := 0; next < len(records); next += recordHeader + int(binary.BigEndian.Uint16(records[next+3:])) {
			last = next
		}
		records, t.record, t.issued = records[:last], bytes.Clone(records[last:]), false
	case t.record != nil:
		records, t.record = slices.Concat(t.record, records), nil
	}
	return records
}

package message

import (
	"encoding/binary"

	"kai/node/record"
)

// Listed describes a client's value without holding it. A reply to List is a sequence of them in key order, each
// key (1+n) ballot (12) version (8) cas (8) flags (4) expiry (4) size (4).
type Listed struct {
	Key                 []byte
	Ballot              record.Ballot
	Version, CAS        record.Version
	Flags, Expiry, Size uint32
}

// AppendListed appends the encoding of l.
func AppendListed(dst []byte, l *Listed) []byte {
	dst = appendBallot(appendShort(dst, l.Key), l.Ballot)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(l.Version))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(l.CAS))
	dst = binary.LittleEndian.AppendUint32(dst, l.Flags)
	dst = binary.LittleEndian.AppendUint32(dst, l.Expiry)
	return binary.LittleEndian.AppendUint32(dst, l.Size)
}

// NextListed decodes the first entry of items. Its key aliases items.
func NextListed(items []byte) (l Listed, rest []byte, ok bool) {
	c := cursor{b: items}
	l.Key, l.Ballot = c.short(), c.ballot()
	l.Version, l.CAS = record.Version(c.u64()), record.Version(c.u64())
	l.Flags, l.Expiry, l.Size = c.u32(), c.u32(), c.u32()
	return l, c.b, !c.bad && len(l.Key) != 0 && len(l.Key) <= record.MaxKey
}

package badgertable

import (
	"encoding/binary"
	"hash/crc32"
)

const (
	// A log of Badger's begins with the number of its encryption key, which is zero, and an unused IV.
	logKeyLen, logStart = 8, 20
	// maxLogEntryHeader is two bytes of flags, and the varints of two lengths and an expiry of zero.
	maxLogEntryHeader = 2 + 2*binary.MaxVarintLen32 + 1
	// commitKey and badgerCommit are the key and the flag of the entry that ends a transaction.
	commitKey, badgerCommit = "!badger!txn", 1 << 7
)

// logEntry is an entry in the log of a memtable. Its key includes the version.
//
//	flags 1 | user's flags 1 | lengths of key and value, and expiry, as varints | key | version 8 | value | CRC-32C 4
type logEntry struct{ whole, key, value []byte }

// splitLogEntry returns the entry at the start of b without verifying it. The result is empty if its header is invalid.
func splitLogEntry(b []byte) logEntry {
	var fields [3]int
	at := 2
	for i := range fields {
		field, n := binary.Uvarint(b[min(at, len(b)):])
		if n <= 0 || field > uint64(len(b)) {
			return logEntry{}
		}
		fields[i], at = int(field), at+n
	}
	keyLen, valueLen, expiry := fields[0], fields[1], fields[2]
	end := at + keyLen + valueLen
	if keyLen <= 8 || expiry != 0 || end+crc32.Size > len(b) {
		return logEntry{}
	}
	return logEntry{whole: b[:end+crc32.Size], key: b[at : at+keyLen], value: b[at+keyLen : end]}
}

func (e logEntry) intact() bool {
	end := len(e.whole) - crc32.Size
	return e.whole != nil && crc32.Checksum(e.whole[:end], castagnoli) == binary.BigEndian.Uint32(e.whole[end:])
}

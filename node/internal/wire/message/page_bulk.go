package message

// BulkPageBytes bounds a page of a partition that moves, but for one record that is larger by itself. Every release
// accepts pages of this size. It is the most that the commit log writes without blocking a thread.
const BulkPageBytes = 256 << 10

// AppendBulkRow is AppendRow for a page of up to BulkPageBytes.
func AppendBulkRow(dst, key, enc []byte) (page []byte, ok bool) {
	if len(dst) > 1 && len(dst)+1+len(key)+4+len(enc) > BulkPageBytes {
		return EndPage(dst), false
	}
	return appendLong(appendShort(dst, key), enc), true
}

// EndPage marks a page so that the receiver asks for more. The next page may be empty.
func EndPage(page []byte) []byte {
	page[0] |= pageMore
	return page
}

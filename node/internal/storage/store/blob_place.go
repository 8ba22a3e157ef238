package store

// A scan reads a blob file by runs (see blob_extent.go), and a table in any order at full speed. Records of medium size
// therefore go to a file only together with enough others of their partition.

// defaultRunBytes is the shortest mean run that is worth a request to the disk. With it, the 3,000 requests a second of
// a gp3 volume carry more than the default rate of transfers.
const defaultRunBytes = 24 << 10

// runs measures the records that are about to be placed together, in the order of their keys.
type runs struct {
	bytes, partitions int64
	last              [4]byte
}

func (r *runs) add(key []byte, length int) {
	if partition := [4]byte(key[1:]); r.partitions == 0 || partition != r.last {
		r.partitions, r.last = r.partitions+1, partition
	}
	r.bytes += int64(length)
}

func (r *runs) mean() int64 { return r.bytes / max(r.partitions, 1) }

// leastFor returns the length of the smallest record among r that goes to a file.
func (b *blobs) leastFor(r runs) int {
	if r.mean() < b.runBytes {
		return b.large
	}
	return b.least
}

// batchAfter returns the size of the batch that follows one of so many bytes. It is twice the usual size if the runs
// need that to be safely long enough, and if it can make them so.
func (s *Store) batchAfter(bytes int64) int64 {
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	if run, least := s.blobs.lastRun*s.applyAt()/bytes, s.blobs.runBytes; least/2 <= run && run < least*3/2 {
		return 2 * s.applyAt()
	}
	return s.applyAt()
}

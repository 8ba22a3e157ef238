package datactl

import (
	"fmt"
	"slices"
)

// A get moves its key to the front of memcached's LRU. After a get of every key, a full server would evict the keys
// that applications read most as readily as any other. A peek is a meta get with the flag u, which prevents that.

// releaseCanPeek reports whether a memcached's version is 1.6.10 or later, whose meta replies are final.
func releaseCanPeek(version string) bool {
	v := make([]int, 3)
	_, err := fmt.Sscanf(version, "%d.%d.%d", &v[0], &v[1], &v[2])
	return err == nil && slices.Compare(v, []int{1, 6, 10}) >= 0
}

func (s Server) peeks() bool { return s.KeepLRU && s.canPeek && s.isMemcached() }

// peek is fetch with pipelines of peeks.
func (f *fetcher) peek() error {
	for chunk := range slices.Chunk(f.single, pipelineKeys) {
		keys := make([][]byte, len(chunk))
		for i, l := range chunk {
			keys[i] = l.key
		}
		if err := f.conn.sendMeta("mg", keys, " f t v u"); err != nil {
			return err
		}
		err := f.fetchSingle(len(chunk), func(l listed) (Record, error) {
			line, err := f.conn.line()
			if err != nil {
				return Record{}, err
			}
			return f.conn.readRecord(line, l.key, l.expires)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

package basefile

import (
	"fmt"

	"kai/node/internal/base/ring"
)

// ListedSizes returns the lengths of the files in a result of Set.List, by their names, without opening them.
func ListedSizes(p ring.Partition, list []byte) (sizes map[string]int64, ok bool) {
	files, ok := parseList(list)
	sizes = make(map[string]int64, len(files))
	for _, f := range files {
		sizes[fileName(p, f.id)] = f.size
	}
	return sizes, ok
}

// ParseName returns the partition and the ID of a base file, and reports whether the name is that of one.
func ParseName(name string) (p ring.Partition, id uint64, ok bool) {
	_, err := fmt.Sscanf(name, "%d-%16x", &p, &id)
	return p, id, err == nil && name == fileName(p, id)
}

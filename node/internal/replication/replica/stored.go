package replica

import (
	"encoding/binary"
	"fmt"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// LoadedName is the Journal name of the mark that a partition no longer depends on the origin.
func LoadedName(p ring.Partition) string { return loadedName(p) }

// StoredPurgeFence returns the PurgeFence of p from the named values of a data directory.
func StoredPurgeFence(meta func(name string) ([]byte, error), p ring.Partition) (f record.Ballot, err error) {
	b, err := meta(PurgeFenceName(p))
	switch {
	case err != nil:
		return f, fmt.Errorf("replica: purge fence of partition %d: %w", p, err)
	case len(b) == 12:
		f = record.Ballot{Epoch: binary.BigEndian.Uint32(b), Stamp: record.Stamp(binary.BigEndian.Uint64(b[4:]))}
	case b != nil:
		return f, fmt.Errorf("replica: purge fence of partition %d has %d bytes: %w", p, len(b), record.ErrCorrupt)
	}
	return f, nil
}

// StoredEra returns the era that the last run of a data directory has stored.
func StoredEra(j Journal) (uint32, error) {
	f, err := OpenFence(j, time.Now)
	if err != nil {
		return 0, err
	}
	return f.era.Load(), nil
}

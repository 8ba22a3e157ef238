package replica

import (
	"kai/node/record"
	"kai/node/ring"
)

// HeadScanner is a Scanner that can leave large values on the disk.
type HeadScanner interface {
	// ScanHeads is Scan with each record cut short by omitted bytes of its value.
	ScanHeads(p ring.Partition, after []byte, fn func(key, head []byte, omitted int) error) error
}

// headHolds is record.Holds of a record that ScanHeads found.
func headHolds(key, head []byte, omitted int) uint32 {
	if n := record.Holds(key, head); n > 0 {
		return n + uint32(omitted)
	}
	return 0
}

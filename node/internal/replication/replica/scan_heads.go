package replica

import "kai/node/record"

// headHolds is record.Holds of a record that ScanHeads found.
func headHolds(key, head []byte, omitted int) uint32 {
	if n := record.Holds(key, head); n > 0 {
		return n + uint32(omitted)
	}
	return 0
}

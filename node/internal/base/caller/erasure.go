package caller

import "time"

// Erasure is a flush_all or a deletion by prefix that is about to begin.
type Erasure struct {
	// User is empty without a login. Remote is the client's IP address.
	User, Remote string
	// Delay is that of a flush_all.
	Delay time.Duration
	// Prefix is nil for a flush_all. Keys is the number of keys with it, as the client has counted them.
	Prefix []byte
	Keys   uint64
}

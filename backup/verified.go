package backup

import (
	"context"
	"time"
)

// verifiedKey holds the result of the last verification. Like drillKey, it belongs to no generation.
const verifiedKey = "verify"

// Verified is the result of checking a snapshot for missing or corrupt objects.
type Verified struct {
	Format int       `json:"format"`
	At     time.Time `json:"at"` // when it ended
	// Snapshot is empty if the check found none.
	Snapshot string `json:"snapshot,omitempty"`
	ReadData bool   `json:"read_data"`
	Records  int64  `json:"records"`
	// Error is empty if the check passed.
	Error string `json:"error,omitempty"`
}

// RecordVerified replaces the result of the last verification.
func RecordVerified(ctx context.Context, b *Bucket, v Verified) error {
	v.Format = Format
	return putDocument(ctx, b, verifiedKey, v, false)
}

// LastVerified returns the result of the last verification, or nil if there is none.
func LastVerified(ctx context.Context, b *Bucket) (*Verified, error) {
	return optionalDocument[Verified](ctx, b, verifiedKey)
}

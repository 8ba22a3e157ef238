package backup

import (
	"context"
	"time"
)

// drillKey holds the result of the last restore drill. It belongs to no generation, so that it outlives them.
const drillKey = "drill"

// Drill is the result of a restore drill.
type Drill struct {
	Format int       `json:"format"`
	At     time.Time `json:"at"` // when it ended
	// Snapshot is empty if the drill found none.
	Snapshot string `json:"snapshot,omitempty"`
	Records  int64  `json:"records"` // that were compared
	// Error is empty if all records matched.
	Error string `json:"error,omitempty"`
}

// RecordDrill replaces the result of the last drill.
func RecordDrill(ctx context.Context, b *Bucket, d Drill) error {
	d.Format = Format
	err := putDocument(ctx, b, drillKey, d, false)
	if err == nil {
		Notify(ctx, b)
	}
	return err
}

// LastDrill returns the result of the last drill, or nil if there is none.
func LastDrill(ctx context.Context, b *Bucket) (*Drill, error) {
	return optionalDocument[Drill](ctx, b, drillKey)
}

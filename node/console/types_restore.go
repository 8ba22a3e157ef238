package console

// RestoreMode decides which of the cluster's records a restore replaces.
type RestoreMode string

const (
	// RestoreMerge keeps values and deletions that are at least as new as the snapshot's record.
	RestoreMerge RestoreMode = "merge"
	// RestoreMissing restores deleted, expired and absent keys, and keeps every live key.
	RestoreMissing RestoreMode = "missing"
	// RestoreOverwrite replaces newer values and deletions too.
	RestoreOverwrite RestoreMode = "overwrite"
)

// RestoreOptions are the options of a restore request.
type RestoreOptions struct {
	Mode RestoreMode
	// DryRun counts what would be restored and writes nothing.
	DryRun bool
}

// Restoration counts the outcomes of a restore.
type Restoration struct {
	// Restored counts the values that were written.
	Restored int64 `json:"restored"`
	// Newer counts the values that were skipped in favour of the cluster's record.
	Newer int64 `json:"newer"`
	// Dead counts the snapshot's tombstones and expired values.
	Dead int64 `json:"dead"`
}

// Add adds other to r.
func (r *Restoration) Add(other Restoration) {
	r.Restored, r.Newer, r.Dead = r.Restored+other.Restored, r.Newer+other.Newer, r.Dead+other.Dead
}

// Package frozen reads and writes fixtures: archives of the data directories and the bucket that a release has left,
// with a list of what they must hold. Command freeze makes them, and the tests in node/e2e open them.
package frozen

import (
	"crypto/sha256"
	"fmt"
	"time"
)

// The settings with which every fixture was made.
const (
	Cluster    = "e2e"
	Partitions = 8
	BackupKey  = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
)

// FlushDue is the time of the pending flushes, and so the last at which the tests work. Eras end ten years later.
var FlushDue = time.Date(2050, 1, 1, 0, 0, 0, 0, time.UTC)

// BucketDir is the bucket's directory in a fixture.
const BucketDir = "bucket"

// The data directories in a fixture of three nodes. A single node's directory is Stopped or Killed.
const (
	// Stopped was shut down in order.
	Stopped = "stopped"
	// Killed has its last writes only in the commit log.
	Killed = "killed"
	// Behind was killed earlier, and has missed writes and deletions.
	Behind = "behind"
)

// Contents describes a fixture. Archives are never rewritten, so a field's name and meaning must not change.
type Contents struct {
	// Commit is that of the build that made the fixture.
	Commit string `json:"commit"`
	// Disks names the data directories.
	Disks []string `json:"disks,omitempty"`
	// Records is all that the cluster held in the end.
	Records Records `json:"records"`
	// Absent lists the keys that were flushed or deleted, or have expired.
	Absent []string `json:"absent"`
	// Snapshots has the records of the named snapshots.
	Snapshots map[string]Records `json:"snapshots,omitempty"`
	// InBucket is what a cluster holds that starts from the bucket alone. It is nil if there is no bucket.
	InBucket Records `json:"in_bucket,omitempty"`
	// Ended says that the cluster has hibernated or is sealed, so that empty nodes start without an operator.
	Ended bool `json:"ended,omitempty"`
	// Log says that the cluster had continuous backup.
	Log bool `json:"log,omitempty"`
	// Tallies says that the data directories have sums that reveal lost records.
	Tallies bool `json:"tallies,omitempty"`
	// FlushDue is the time of a pending flush_all, if there is one.
	FlushDue time.Time `json:"flush_due,omitzero"`
}

// Records maps keys to their records.
type Records map[string]Record

// Record is what a client can see of a key.
type Record struct {
	Digest  string `json:"digest"` // see Digest
	Flags   uint32 `json:"flags,omitempty"`
	Expires int64  `json:"expires,omitempty"` // a Unix time
	Token   uint64 `json:"token,omitempty"`   // of cas; 0 if it was not read
}

// Digest stands for a value: its length and the beginning of its SHA-256.
func Digest(value string) string {
	sum := sha256.Sum256([]byte(value))
	return fmt.Sprintf("%d:%x", len(value), sum[:8])
}

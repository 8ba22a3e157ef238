package console

import "time"

// Backups describes the contents of the cluster's bucket. Nodes cache it for a few seconds.
type Backups struct {
	NodeID string `json:"node_id"`
	// State is one of the Bucket constants. Error explains every state but BucketOK, and says what to do.
	State string `json:"state"`
	Error string `json:"error,omitempty"`
	// URL names the bucket, without credentials or parameters.
	URL string `json:"url,omitempty"`
	// Cluster is the ID of the answering node's cluster. The bucket may also hold snapshots of others.
	Cluster string `json:"cluster,omitempty"`
	// Listed is when the bucket was last read in full. With BucketUnreachable, the lists below are of that time.
	Listed time.Time `json:"listed,omitzero"`
	// Snapshots are the newest ones, oldest first. Omitted counts the older ones.
	Snapshots []Snapshot `json:"snapshots"`
	Omitted   int        `json:"omitted,omitempty"`
	// Windows are the periods to which continuous backup can restore, oldest first. Each complete snapshot is a
	// restore point too.
	Windows []RestoreWindow `json:"windows"`
	// IntervalSeconds is KAI_BACKUP_INTERVAL, and Next the time of the next scheduled snapshot.
	IntervalSeconds float64   `json:"interval_seconds"`
	Next            time.Time `json:"next,omitzero"`
	// ContinuousSeconds and RecoveryPoint are those of Backup.
	ContinuousSeconds float64   `json:"continuous_seconds"`
	RecoveryPoint     time.Time `json:"recovery_point,omitzero"`
	Encrypted         bool      `json:"encrypted"`
	// LastError is the answering node's current backup problem, such as the failure of a snapshot in progress.
	LastError string `json:"last_error,omitempty"`
	// Verify and Drill are nil if the bucket records none.
	Verify *Verify `json:"verify,omitempty"`
	Drill  *Drill  `json:"drill,omitempty"`
}

// Values of Backups.State.
const (
	BucketOK          = "ok"
	BucketNone        = "no_bucket"
	BucketLoading     = "loading" // the first listing has not finished, or the cluster is not bootstrapped
	BucketUnreachable = "unreachable"
)

// Values of Snapshot.State.
const (
	SnapshotComplete   = "complete"
	SnapshotInProgress = "in_progress"
	SnapshotExpired    = "expired" // never completed
	SnapshotUnreadable = "unreadable"
)

// Snapshot is one snapshot in the bucket.
type Snapshot struct {
	ID    string `json:"id"`
	State string `json:"state"`
	// Kind follows from the ID: scheduled, manual, repair, seal, hibernation or shutdown.
	Kind    string `json:"kind"`
	Cluster string `json:"cluster"`
	// Inherited is set if Cluster is an earlier generation of the answering node's, or if that started from it.
	Inherited bool `json:"inherited,omitempty"`
	// Cut is when it began, and Completed when it became restorable. An unreadable snapshot may have neither.
	Cut       time.Time `json:"cut,omitzero"`
	Completed time.Time `json:"completed,omitzero"`
	// PartitionsDone of Partitions are uploaded.
	Partitions     int `json:"partitions"`
	PartitionsDone int `json:"partitions_done"`
	// Records is an upper bound unless RecordsExact is set. It is 0 until the snapshot is complete, as are the sizes.
	Records      int64 `json:"records"`
	RecordsExact bool  `json:"records_exact"`
	// Bytes is the size before compression. Uploaded counts the compressed bytes that earlier snapshots did not have.
	Bytes    int64 `json:"bytes"`
	Uploaded int64 `json:"uploaded"`
	// Error says why the snapshot is unreadable, or why one in progress is failing.
	Error string `json:"error,omitempty"`
}

// RestoreWindow is a period to which "kai backup restore --time" can restore.
type RestoreWindow struct {
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
}

// Verify is the result of the last "kai backup verify" that could write to the bucket.
type Verify struct {
	At       time.Time `json:"at"`
	OK       bool      `json:"ok"`
	Snapshot string    `json:"snapshot,omitempty"`
	// ReadData means that every byte was checked, not only the presence of the objects.
	ReadData bool   `json:"read_data"`
	Records  int64  `json:"records"`
	Error    string `json:"error,omitempty"`
}

// SnapshotStart answers a request for a snapshot.
type SnapshotStart struct {
	Snapshot string `json:"snapshot"`
	// Started is false if Snapshot was already in progress, in which case no other one was started.
	Started bool `json:"started"`
}

// Drill is the result of the last "kai backup drill" that could write to the bucket.
type Drill struct {
	At       time.Time `json:"at"`
	OK       bool      `json:"ok"`
	Snapshot string    `json:"snapshot,omitempty"`
	Records  int64     `json:"records"`
	Error    string    `json:"error,omitempty"`
}

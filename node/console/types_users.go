package console

import "time"

// UserUsage is what a user of KAI_AUTH_FILE consumes. In Health it is the sum of the reporting nodes, each of which
// counts from its start.
type UserUsage struct {
	// Name is quoted if it is not plain text.
	Name        string `json:"name"`
	Connections int64  `json:"connections"`
	// Requests counts the operations that were admitted. Each key of a retrieval is one.
	Requests      uint64 `json:"requests"`
	ReceivedBytes uint64 `json:"received_bytes"`
	SentBytes     uint64 `json:"sent_bytes"`
	// StoredBytes counts the keys and values under the user's prefixes once. It is measured only with a storage limit.
	StoredBytes *int64         `json:"stored_bytes,omitempty"`
	Refusals    []UserRefusals `json:"refusals,omitempty"`
	Limits      UserLimits     `json:"limits"`
}

// UserLimits are a user's limit rules; 0 means none. StoredBytes applies to the cluster, and the others to each node.
type UserLimits struct {
	Connections       int64 `json:"connections,omitempty"`
	RequestsPerSecond int64 `json:"requests_per_second,omitempty"`
	StoredBytes       int64 `json:"stored_bytes,omitempty"`
}

// UserRefusals counts a user's refusals of one cause.
type UserRefusals struct {
	Cause  string    `json:"cause"`
	Count  uint64    `json:"count"`
	Latest time.Time `json:"latest"`
}

package console

import "time"

// Drill is the result of the last "kai backup drill" that could write to the bucket.
type Drill struct {
	At       time.Time `json:"at"`
	OK       bool      `json:"ok"`
	Snapshot string    `json:"snapshot,omitempty"`
	Records  int64     `json:"records"`
	Error    string    `json:"error,omitempty"`
}

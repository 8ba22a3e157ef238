package console

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// KeyName is a key, which may hold any bytes.
type KeyName struct {
	// Key is for display. It is printable UTF-8 in which a backslash is doubled and other bytes appear as \xNN.
	Key string `json:"key"`
	// KeyBase64 holds the exact bytes, in the standard encoding with padding.
	KeyBase64 string `json:"key_base64"`
}

// KeyInspection says where a key lives and which version each replica has. It never contains the value.
type KeyInspection struct {
	KeyName
	// NodeID is the node that answered.
	NodeID    string `json:"node_id"`
	Partition int    `json:"partition"`
	Epoch     uint32 `json:"epoch"`
	// Moving means that the partition has two configurations; see KeyReplica.Role.
	Moving bool `json:"moving"`
	// Coordinator is the favoured coordinator, which runs the key's mutations while it is reachable.
	Coordinator string `json:"coordinator"`
	// Replicas are in preference order, followed by those that are joining.
	Replicas []KeyReplica `json:"replicas"`
	// Agreement is KeyAgreed, KeyDiverged or KeyIncomplete.
	Agreement string `json:"agreement"`
	// Summary explains Agreement in one or two sentences.
	Summary string `json:"summary"`
}

// Values of KeyInspection.Agreement.
const (
	// KeyAgreed means that all replicas answered and hold the same version.
	KeyAgreed = "agreed"
	// KeyDiverged means that a replica holds an older version than another, or a corrupt one.
	KeyDiverged = "diverged"
	// KeyIncomplete means that some replicas did not answer, and that the others agree.
	KeyIncomplete = "incomplete"
)

// Values of KeyReplica.Role.
const (
	ReplicaMember  = "member"
	ReplicaLeaving = "leaving" // only in the configuration before a move
	ReplicaJoining = "joining" // only in the configuration after it
)

// Values of KeyReplica.State. A replica in one of the last two reported no version.
const (
	KeyPresent     = "present"
	KeyStale       = "stale" // present, but invalidated by a meta command
	KeyExpired     = "expired"
	KeyFlushed     = "flushed"
	KeyDeleted     = "deleted"
	KeyAbsent      = "absent" // never written, or purged
	KeyCorrupt     = "corrupt"
	KeyUnreachable = "unreachable"
)

// KeyReplica is what one replica holds of a key.
type KeyReplica struct {
	Node string `json:"node"`
	Zone string `json:"zone"`
	// Addr is the peer address. It is empty if gossip does not know the node.
	Addr  string `json:"addr"`
	Role  string `json:"role"`
	State string `json:"state"`
	// Detail explains KeyUnreachable and KeyCorrupt.
	Detail string `json:"detail,omitempty"`
	// Newest means that the replica holds the newest version among those that answered. Behind means that it
	// answered with another one.
	Newest bool `json:"newest"`
	Behind bool `json:"behind"`
	// Version is nil if the replica holds no record or did not answer.
	Version *KeyVersion `json:"version,omitempty"`
}

// KeyVersion describes a stored value or tombstone.
type KeyVersion struct {
	// Ballot has the form EPOCH.TICKS@SLOT. A repair may raise it without changing the value.
	Ballot string `json:"ballot"`
	// CAS is the token that gets returns. It is a string in JSON because it exceeds the range of JavaScript's numbers.
	CAS   uint64 `json:"cas,string"`
	Bytes int    `json:"bytes"`
	Flags uint32 `json:"flags"`
	// Written is the time of the last mutation, by the clock of its coordinator.
	Written time.Time `json:"written,omitzero"`
	Expires time.Time `json:"expires,omitzero"`
}

// TopKeys lists the hottest and the largest keys that clients have used recently, merged from all nodes.
type TopKeys struct {
	// Sampled is always true: rates are estimates, and a key that nobody has used recently is not listed.
	Sampled bool `json:"sampled"`
	// Note says that in a sentence or two.
	Note string `json:"note"`
	// SampleEvery is the mean number of requests per sample.
	SampleEvery int `json:"sample_every"`
	// WindowSeconds is the time constant with which old samples fade from the rates.
	WindowSeconds float64 `json:"window_seconds"`
	// RequestsPerSecond estimates the rate of all keys.
	RequestsPerSecond float64 `json:"requests_per_second"`
	// Nodes counts the nodes that answered. Missing lists the others.
	Nodes   int           `json:"nodes"`
	Missing []MissingNode `json:"missing"`
	Hottest []HotKey      `json:"hottest"`
	Largest []LargeKey    `json:"largest"`
}

// MissingNode is a node whose sample is not part of TopKeys.
type MissingNode struct {
	Node   string `json:"node"`
	Reason string `json:"reason"`
}

// HotKey is a frequently requested key.
type HotKey struct {
	KeyName
	Partition       int     `json:"partition"`
	ReadsPerSecond  float64 `json:"reads_per_second"`
	WritesPerSecond float64 `json:"writes_per_second"`
	// Share is the key's fraction of all requests, from 0 to 1.
	Share float64 `json:"share"`
	// Samples is the number of recent samples behind the rates. Their relative error is about 1/sqrt(Samples).
	Samples int `json:"samples"`
}

// LargeKey is a key with a large value.
type LargeKey struct {
	KeyName
	Partition int `json:"partition"`
	Bytes     int `json:"bytes"`
	// Seen is when a client last read or wrote the value.
	Seen time.Time `json:"seen"`
}

// DefaultTopKeys and MaxTopKeys bound each list of TopKeys.
const (
	DefaultTopKeys = 20
	MaxTopKeys     = 100
)

// NameKey returns both forms of a key. The display form is safe to print on a terminal: it has no control characters,
// no invisible ones, and no space that could hide at either end.
func NameKey(key []byte) KeyName {
	var text strings.Builder
	for at := 0; at < len(key); {
		r, size := utf8.DecodeRune(key[at:])
		outerSpace := r == ' ' && (at == 0 || at == len(key)-1)
		switch {
		case r == '\\':
			text.WriteString(`\\`)
		case r == utf8.RuneError || !strconv.IsPrint(r) || outerSpace:
			for _, b := range key[at : at+size] {
				fmt.Fprintf(&text, `\x%02x`, b)
			}
		default:
			text.WriteRune(r)
		}
		at += size
	}
	return KeyName{Key: text.String(), KeyBase64: base64.StdEncoding.EncodeToString(key)}
}

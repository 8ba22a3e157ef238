package console

import "time"

// Request is one recorded request: it was slow, failed, found replicas that differ, left one behind, or was sampled.
type Request struct {
	TraceID string    `json:"trace_id"`
	Began   time.Time `json:"began"`
	Took    float64   `json:"took_seconds"`
	Command string    `json:"command"`
	Outcome string    `json:"outcome"`
	Detail  string    `json:"detail,omitempty"`
	// Classes say why it was kept: slow, failed, diverged, hinted, sampled.
	Classes   []string `json:"classes"`
	Partition int      `json:"partition"`
	// KeyHash is the same for the same key, until the node starts again.
	KeyHash string `json:"key_hash"`
	// Batch is how many commands the client had sent at once: all are answered when the last of them is decided.
	Batch int `json:"batch,omitempty"`
	// Forwarded: another node asked this one to run it; its own part has the same trace.
	Forwarded bool          `json:"forwarded,omitempty"`
	Steps     []RequestStep `json:"steps"`

	// Nearest is true if one replica answered a get, without a quorum.
	Nearest bool `json:"nearest,omitempty"`
	// Node recorded the request.
	Node string `json:"node,omitempty"`
	// Client is the address of the client that sent it to Node.
	Client string `json:"client,omitempty"`
	// Internal is true if no client sent it: it belongs to placement, a flush, a restore or a listing.
	Internal bool `json:"internal,omitempty"`
	// BatchID is equal, on all nodes, for requests that were sent together.
	BatchID string `json:"batch_id,omitempty"`
	// BatchRecorded is how many requests of the batch Node recorded, including this one.
	BatchRecorded int `json:"batch_recorded,omitempty"`
	// ParentSpanID is the application's span, or for a forwarded request the SpanID of the step that sent it.
	ParentSpanID string `json:"parent_span_id,omitempty"`
}

// RequestStep is one message to one replica. Times are seconds since the request began.
type RequestStep struct {
	Node    string  `json:"node"`
	Addr    string  `json:"addr,omitempty"`
	Message string  `json:"message"`
	Sent    float64 `json:"sent_seconds"`
	// Answered is missing if the request ended without its answer.
	Answered *float64 `json:"answered_seconds,omitempty"`
	Status   string   `json:"status,omitempty"`
	Ballot   string   `json:"ballot,omitempty"`
	// Stale: another replica has told a newer state.
	Stale bool `json:"stale,omitempty"`
	// Digest: it was asked for the ballot alone.
	Digest bool `json:"digest,omitempty"`
	// Queue and Store are the replica's own account of the message, which may have been about several keys.
	Queue float64 `json:"queue_seconds"`
	Store float64 `json:"store_seconds"`
	// SpanID identifies the message if the receiver was told of the trace.
	SpanID string `json:"span_id,omitempty"`
	// Remote is what the receiver of a mutate message did, if it recorded that. Only /api/requests/cluster sets it.
	// Its steps' times count from its own start.
	Remote *Request `json:"remote,omitempty"`
}

// MaxRequests bounds an answer.
const MaxRequests = 1000

// RequestFilter selects recorded requests.
type RequestFilter struct {
	// Classes and Node select everything if they are empty.
	Classes []string
	Node    string
	// Limit bounds the batches of clients, and separately the internal ones.
	Limit int
}

// ClusterRequests lists the newest recorded requests of all nodes.
type ClusterRequests struct {
	// Batches were sent by clients, and Internal by Kai itself. Both are sorted newest first.
	Batches  []RequestBatch `json:"batches"`
	Internal []RequestBatch `json:"internal"`
	// Answered counts the nodes whose requests are included.
	Answered int `json:"answered"`
	// Missing lists the nodes that did not answer, or that record nothing.
	Missing []MissingRequests `json:"missing"`
	// Truncated is true if a node had more than its share of the response. Ask for that node alone to see the rest.
	Truncated bool `json:"truncated,omitempty"`
}

// RequestBatch is a group of requests that were sent together, such as the keys of one get. A single request is a
// batch of one.
type RequestBatch struct {
	ID    string    `json:"id"`
	Node  string    `json:"node"`
	Began time.Time `json:"began"`
	Took  float64   `json:"took_seconds"`
	// Size is the number of requests known to be in the batch, and Recorded how many of them Node recorded.
	Size     int `json:"size"`
	Recorded int `json:"recorded"`
	// Classes are those of all Requests.
	Classes []string `json:"classes"`
	// Requests holds up to three examples, starting with the most telling: the one with the most classes that waited
	// longest for its replicas.
	Requests []Request `json:"requests"`
}

// MissingRequests names a node that contributed nothing to ClusterRequests.
type MissingRequests struct {
	Node  string `json:"node"`
	Error string `json:"error"`
}

// TraceExport describes what a node traces, and what it could not export since it started.
type TraceExport struct {
	// Destination is the collector's URL without credentials. It is empty if nothing is exported.
	Destination string `json:"destination,omitempty"`
	// Traced says in words which requests are recorded.
	Traced string `json:"traced"`
	// SpansExported were accepted by the collector. SpansFailed were refused by it, or could not be sent.
	SpansExported uint64 `json:"spans_exported"`
	SpansFailed   uint64 `json:"spans_failed"`
	// RequestsDropped and SpansDropped found a queue full.
	RequestsDropped uint64 `json:"requests_dropped"`
	SpansDropped    uint64 `json:"spans_dropped"`
	// Problem describes losses of the last ten minutes, and Fix what to do. Both are empty if there were none.
	Problem string `json:"problem,omitempty"`
	Fix     string `json:"fix,omitempty"`
}

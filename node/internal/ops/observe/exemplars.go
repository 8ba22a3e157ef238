package observe

import (
	"encoding/hex"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"kai/node/internal/frontend/memcache"
	"kai/node/internal/replication/quorum"
	"kai/node/internal/wire/flight"
	"kai/node/record"
)

// exemplarEvery is how often a latency bucket may get a new exemplar.
const exemplarEvery = time.Second

// series is a command and an outcome.
type series = [2]string

// exemplarTable holds a recent request for each latency bucket: an exported one, if spans are exported.
type exemplarTable struct {
	mu      sync.Mutex
	current map[series]map[int]prometheus.Exemplar
	offered map[seriesBucket]time.Time
}

type seriesBucket struct {
	series series
	bucket int
}

// offer makes f the exemplar of its bucket once the collector has accepted its span, which must not have ended yet.
// Without a queue that is unknown, and it is taken at once.
func (x *exemplarTable) offer(f *flight.Flight, queue SpanQueue) {
	if f.Forwarded || f.Internal { // the histograms count this node's clients
		return
	}
	if f.Detail == quorum.DetailNoMemory || f.Detail == record.Deferred.Result().Detail {
		return // the command runs again, and the histograms count that run
	}
	bucket, _ := slices.BinarySearch(memcache.LatencyBounds[:], f.Took.Seconds())
	key, at := seriesBucket{series{f.Op.String(), memcache.OutcomeOf(f.Status)}, bucket}, f.Began.Add(f.Took)
	if !x.due(key, at) {
		return
	}
	e := prometheus.Exemplar{Value: f.Took.Seconds(), Timestamp: at,
		Labels: prometheus.Labels{"trace_id": f.Trace(), "span_id": hex.EncodeToString(f.Context[16:24])}}
	accept := func() {
		x.mu.Lock()
		defer x.mu.Unlock()
		if x.current[key.series] == nil {
			x.current[key.series] = map[int]prometheus.Exemplar{}
		}
		x.current[key.series][bucket] = e
	}
	if queue == nil {
		accept()
	} else {
		queue.Watch(trace.SpanID(f.Context[16:24]), accept)
	}
}

func (x *exemplarTable) due(key seriesBucket, at time.Time) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.offered == nil {
		x.offered, x.current = map[seriesBucket]time.Time{}, map[series]map[int]prometheus.Exemplar{}
	}
	if at.Sub(x.offered[key]) < exemplarEvery {
		return false
	}
	x.offered[key] = at
	return true
}

// of returns the exemplars of one histogram.
func (x *exemplarTable) of(command, outcome string) []prometheus.Exemplar {
	x.mu.Lock()
	defer x.mu.Unlock()
	return slices.Collect(maps.Values(x.current[series{command, outcome}]))
}

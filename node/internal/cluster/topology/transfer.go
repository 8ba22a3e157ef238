package topology

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"kai/node/console"
	"kai/node/internal/base/beat"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/message"
)

const (
	// Rates are averaged over ten seconds.
	meterInterval = time.Second
	meterSamples  = 11
	// recordOverhead estimates the bytes of a record besides its key and value.
	recordOverhead = 64
	// reportTimeout bounds the wait for a peer's transfer report.
	reportTimeout = 400 * time.Millisecond
)

// report holds a node's transfer totals since it started, and its recent rates.
type report struct {
	records, bytes, pulled uint64
	bytesRate              uint64 // per second
	pulledRate             uint64 // thousandths of a partition per second
	stored                 uint64 // bytes of records
	held                   uint64 // partitions
}

func (r *report) fields() []*uint64 {
	return []*uint64{&r.records, &r.bytes, &r.pulled, &r.bytesRate, &r.pulledRate, &r.stored, &r.held}
}

func (r *report) add(o report) {
	others := o.fields()
	for i, f := range r.fields() {
		*f += *others[i]
	}
}

// appendReport encodes each field as 8 little-endian bytes. Later releases may append fields.
func appendReport(b []byte, r report) []byte {
	for _, f := range r.fields() {
		b = binary.LittleEndian.AppendUint64(b, *f)
	}
	return b
}

func parseReport(b []byte) (r report, ok bool) {
	for _, f := range r.fields() {
		if len(b) < 8 {
			return report{}, false
		}
		*f, b = binary.LittleEndian.Uint64(b), b[8:]
	}
	return r, true
}

// meter derives rates from samples of the transfer counters. It is safe for concurrent use.
type meter struct {
	mu      sync.Mutex
	samples []sample
}

type sample struct {
	at            time.Time
	bytes, pulled uint64
}

func (m *meter) run(ctx context.Context, c *placement.Counters) {
	m.take(time.Now(), c)
	for beat.Wait(ctx, meterInterval) {
		m.take(time.Now(), c)
	}
}

func (m *meter) take(now time.Time, c *placement.Counters) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.samples) == meterSamples {
		m.samples = append(m.samples[:0], m.samples[1:]...)
	}
	m.samples = append(m.samples, sample{now, c.Bytes.Load() + c.LoadedBytes.Load(), c.Pulled.Load()})
}

// rates returns per-second averages over the samples, ignoring idle time before the first transfer.
func (m *meter) rates() (bytes, pulled float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.samples
	for len(s) > 2 && s[0].bytes == s[1].bytes && s[0].pulled == s[1].pulled {
		s = s[1:]
	}
	if len(s) < 2 {
		return 0, 0
	}
	a, b := s[0], s[len(s)-1]
	seconds := b.at.Sub(a.at).Seconds()
	return float64(b.bytes-a.bytes) / seconds, float64(b.pulled-a.pulled) / seconds
}

func (t *Topology) localReport() report {
	bytesRate, pulledRate := t.meter.rates()
	records, size := t.o.Replica.Held()
	c := t.Counters()
	r := report{
		records:    c.Records.Load() + c.LoadedRecords.Load(),
		bytes:      c.Bytes.Load() + c.LoadedBytes.Load(),
		pulled:     c.Pulled.Load(),
		bytesRate:  uint64(bytesRate),
		pulledRate: uint64(1000 * pulledRate),
		stored:     size + recordOverhead*records,
		held:       uint64(cluster.Held(t.o.Table, t.o.Self)),
	}
	r.stored = min(r.stored, uint64(t.o.DataBytes()))
	return r
}

// clusterReport sums the reports of all live nodes, and counts the nodes that did not answer.
func (t *Topology) clusterReport() (sum report, silent int) {
	sum = t.localReport()
	var others []ring.NodeID
	for _, n := range t.o.Membership.View().Nodes {
		if n.ID != t.o.Self && n.Alive {
			others = append(others, n.ID)
		}
	}
	request := message.Request{Kind: message.Report, Timeout: reportTimeout}
	for _, reply := range replicas.AskEach(context.Background(), t.o.Peers, others, request) {
		if r, ok := parseReport(reply.Items); ok && reply.Status == message.OK {
			sum.add(r)
		} else {
			silent++
		}
	}
	return sum, silent
}

// Transfer reports rebalancing progress. While partitions move it queries every live peer, which takes under a second.
func (t *Topology) Transfer() console.Transfer { return t.transfer(t.forecast()) }

func (t *Topology) transfer(f *forecast) console.Transfer {
	r, silent := t.localReport(), 0
	if f.moving+f.planned > 0 {
		r, silent = t.clusterReport()
	}
	progress := estimate(f, r)
	progress.AtOnce, progress.Silent = t.o.Moves, silent
	return progress
}

// estimate applies the measured sizes and rates to the remaining moves.
func estimate(f *forecast, r report) console.Transfer {
	t := console.Transfer{
		Moving: f.moving, Planned: f.planned, LeftReplicas: f.left, LeftBytes: int64(float64(f.left) * replicaBytes(r)),
		Records: r.records, Bytes: r.bytes, Partitions: r.pulled,
		BytesPerSecond: float64(r.bytesRate), ReplicasPerSecond: float64(r.pulledRate) / 1000,
	}
	t.SecondsLeft = secondsLeft(t)
	return t
}

// replicaBytes estimates the size of one replica from past transfers, or from stored data if there were few.
func replicaBytes(r report) float64 {
	switch {
	case r.pulled >= 8 && r.bytes > 0:
		return float64(r.bytes) / float64(r.pulled)
	case r.held > 0:
		return float64(r.stored) / float64(r.held)
	}
	return 0
}

// secondsLeft estimates the remaining time, or returns -1 if no rate is known.
func secondsLeft(t console.Transfer) float64 {
	switch {
	case t.LeftReplicas == 0:
		return 0
	case t.ReplicasPerSecond > 0:
		return float64(t.LeftReplicas) / t.ReplicasPerSecond
	case t.BytesPerSecond > 0 && t.LeftBytes > 0:
		return float64(t.LeftBytes) / t.BytesPerSecond
	}
	return -1
}

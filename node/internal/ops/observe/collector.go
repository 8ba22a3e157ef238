package observe

import (
	"cmp"
	"runtime"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/frontend/memcache"
	"kai/node/internal/storage/store"
)

// collector implements prometheus.Collector.
type collector struct {
	*Metrics
	descs  map[string]*prometheus.Desc
	byName map[string]metric
	byStat map[string]metric
}

func newCollector(source *Metrics) *collector {
	c := &collector{source, map[string]*prometheus.Desc{}, map[string]metric{}, map[string]metric{}}
	for _, m := range metrics {
		c.descs[m.name], c.byName[m.name] = prometheus.NewDesc("kai_"+m.name, m.help, m.labels, nil), m
		if m.stat != "" {
			c.byStat[m.stat] = m
		}
	}
	return c
}

func (c *collector) Describe(descs chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		descs <- d
	}
}

func (c *collector) Collect(to chan<- prometheus.Metric) {
	s := scrape{c, to}
	c.measure(func(stat string, v uint64) {
		if m, ok := c.byStat[stat]; ok {
			s.emit(m.name, float64(v)*cmp.Or(m.scale, 1))
		}
	})
	s.clients()
	s.latencies()
	s.traces()
	s.status()
	s.verdict(c.o.Health())
	s.disk()
	s.links()
	s.admission()
	s.security()
	s.users()
	if data := c.cluster.Load(); data != nil {
		records, bytes := data.Held()
		s.emit("replica_records", float64(records))
		s.emit("replica_record_bytes", float64(bytes))
		s.emit("replica_damaged_partitions", float64(data.Damaged()))
		s.emit("slow", oneIf(data.Slow()))
		for _, link := range c.o.Links() {
			s.emit("peer_avoided_ratio", data.Avoided(link.Node()), string(link.Node()))
		}
		data.Hints.Each(func(peer ring.NodeID, keys int) { s.emit("peer_hints", float64(keys), string(peer)) })
	}
	if c.o.BackupInterval > 0 {
		s.emit("backup_interval_seconds", c.o.BackupInterval.Seconds())
	}
}

// scrape is one call of Collect.
type scrape struct {
	*collector
	to chan<- prometheus.Metric
}

func (s scrape) emit(name string, v float64, labels ...string) {
	s.to <- prometheus.MustNewConstMetric(s.descs[name], s.byName[name].kind, v, labels...)
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// clientMetrics maps memcached's stats names to metrics.
var clientMetrics = map[string]string{
	"total_connections":      "connections_total",
	"rejected_connections":   "connections_rejected_total",
	"kai_shedding_seconds":   "shedding_seconds_total",
	"kai_shortened_expiries": "shortened_expiries_total",
	"bytes_read":             "received_bytes_total",
	"bytes_written":          "sent_bytes_total",
	"store_too_large":        "oversized_values_total",
	"auth_cmds":              "client_auth_attempts_total",
	"auth_errors":            "client_auth_failures_total",
	"ssl_handshake_errors":   "client_tls_handshake_failures_total",
}

func (s scrape) clients() {
	s.emit("connections", float64(s.o.Clients.Connections()))
	s.o.Clients.Counters(func(stat string, v uint64) {
		if name, ok := clientMetrics[stat]; ok {
			s.emit(name, float64(v))
		}
	})
	// The census shows when all clients have moved to TLS and passwords.
	s.o.Clients.Census(func(transport, auth string, open, total int64) {
		s.emit("client_connections", float64(open), transport, auth)
		s.emit("client_connections_total", float64(total), transport, auth)
	})
	s.o.Clients.Refusals(func(cause, _ string, count uint64) { s.emit("refusals_total", float64(count), cause) })
}

func (s scrape) latencies() {
	s.o.Clients.Latencies(func(command, outcome string, buckets []uint64, sum float64) {
		upTo, count := map[float64]uint64{}, uint64(0)
		for b, n := range buckets {
			if count += n; b < len(memcache.LatencyBounds) {
				upTo[memcache.LatencyBounds[b]] = count
			}
		}
		m := prometheus.MustNewConstHistogram(s.descs["command_duration_seconds"], count, sum, upTo, command, outcome)
		if e := s.o.Tracer.exemplars.of(command, outcome); len(e) > 0 {
			if with, err := prometheus.NewMetricWithExemplars(m, e...); err == nil {
				m = with
			}
		}
		s.to <- m
	})
}

func (s scrape) traces() {
	s.o.Tracer.recorder.Counts(func(class string, kept, dropped uint64) {
		s.emit("requests_kept_total", float64(kept), class)
		s.emit("requests_not_kept_total", float64(dropped), class)
	})
	export := s.o.Tracer.Export()
	s.emit("requests_not_exported_total", float64(export.RequestsDropped))
	s.emit("requests_export_limited_total", float64(s.o.Tracer.limited.Load()))
	s.emit("spans_dropped_total", float64(export.SpansDropped))
	if spans := s.o.Tracer.o.Spans; spans != nil {
		ended, exported, failed := spans()
		s.emit("spans_ended_total", float64(ended))
		s.emit("spans_exported_total", float64(exported))
		s.emit("spans_failed_total", float64(failed))
	}
}

func (s scrape) status() {
	st := s.o.Status()
	states := map[string]int{console.NodeAlive: 0, console.NodeDraining: 0, console.NodeLeft: 0, console.NodeDead: 0}
	for _, node := range st.Nodes {
		switch {
		case !node.Alive:
			states[node.State]++
		case node.Draining:
			states[console.NodeDraining]++
		default:
			states[console.NodeAlive]++
		}
	}
	for state, count := range states {
		s.emit("nodes", float64(count), state)
	}
	s.emit("under_replicated_partitions", float64(st.UnderReplicated.Partitions))
	s.emit("lost_partitions", float64(st.Lost))
	s.emit("moving_partitions", float64(st.Moving))
	s.emit("single_zone_quorum_partitions", float64(st.SingleZoneQuorum))
	ready, _ := s.o.Ready()
	s.emit("ready", oneIf(ready))
	s.emit("node_info", 1, st.NodeID, s.o.Name, st.Cluster.Name, s.o.Zone, st.Version, runtime.Version())
}

func (s scrape) disk() {
	stats := s.o.Store.Stats()
	s.emit("store_failed", oneIf(s.o.Store.Failure() != nil))
	s.emit("store_short_of_files", oneIf(stats.ShortOfFiles))
	s.emit("store_full", oneIf(stats.Full))
	s.emit("store_waiting_seconds", stats.Waiting.Seconds())
	for _, l := range s.o.Store.Levels() {
		level := strconv.Itoa(l.Level)
		s.emit("store_level_bytes", float64(l.Bytes), level)
		s.emit("store_level_files", float64(l.Tables), level)
		s.emit("store_level_score", l.Score, level)
	}
	upTo, count := map[float64]uint64{}, uint64(0)
	for i, n := range stats.SyncBuckets {
		if count += uint64(n); i < len(store.SyncBounds) {
			upTo[store.SyncBounds[i].Seconds()] = count
		}
	}
	desc := s.descs["store_sync_duration_seconds"]
	s.to <- prometheus.MustNewConstHistogram(desc, count, stats.SyncTime.Seconds(), upTo)
	if u := s.o.Usage(); u.Size > 0 {
		s.emit("disk_size_bytes", float64(u.Size))
		s.emit("disk_free_bytes", float64(u.Free))
	}
}

func (s scrape) links() {
	s.emit("gossip_refused_total", float64(s.o.Membership().Unauthenticated))
	s.emit("peer_handshakes_refused_total", float64(s.o.Peers().Unauthenticated))
	sent, received := s.o.CrossZoneBytes()
	s.emit("cross_zone_bytes_total", float64(sent), "sent")
	s.emit("cross_zone_bytes_total", float64(received), "received")
	for _, link := range s.o.Links() {
		stats, peer := link.Stats(), string(link.Node())
		s.emit("peer_up", oneIf(link.Healthy()), peer)
		s.emit("peer_rtt_seconds", stats.RTT.Seconds(), peer)
		s.emit("peer_timeouts_total", float64(stats.Timeouts), peer)
		s.emit("peer_busy_total", float64(stats.Busy), peer)
		s.emit("peer_hedged_total", float64(stats.Hedged), peer)
		s.emit("peer_connects_total", float64(stats.Connects), peer)
		s.emit("peer_pending", float64(stats.Pending), peer)
	}
}

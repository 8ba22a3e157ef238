package observe

import (
	"strconv"

	"kai/node/internal/storage/store"
)

// Stats emits the node's lines of the memcache stats command.
func (m *Metrics) Stats(emit func(name, value string)) {
	st := m.o.Status()
	alive := 0
	for _, node := range st.Nodes {
		if node.Alive {
			alive++
		}
	}
	if c := m.cluster.Load(); c != nil {
		records, bytes := c.Held()
		emit("curr_items", strconv.FormatUint(records, 10))
		emit("bytes", strconv.FormatUint(bytes, 10))
	}
	emit("kai_node", st.NodeID)
	emit("kai_version", st.Version)
	emit("kai_cluster", st.Cluster.Name)
	emit("kai_cluster_id", st.Cluster.ID)
	emit("kai_quorum", st.Cluster.Quorum)
	emit("kai_partitions", strconv.Itoa(st.Cluster.Partitions))
	emit("kai_virtual_nodes", strconv.Itoa(st.Cluster.VNodes))
	emit("kai_curr_nodes", strconv.Itoa(alive))
	emit("kai_store", "badger")
	emit("kai_durability", st.Store.Durability)
	emit("kai_under_replicated", strconv.Itoa(st.UnderReplicated.Partitions))
	m.measure(func(name string, v uint64) { emit("kai_"+name, strconv.FormatUint(v, 10)) })
}

// measure emits the numbers that are both stats and metrics.
func (m *Metrics) measure(emit func(name string, v uint64)) {
	c := m.cluster.Load()
	if c != nil {
		measureRequests(c, m.failures(), emit)
		measureBackground(c, emit)
	}
	members := m.o.Membership()
	emit("discovery_failures", members.FindFailures)
	emit("join_failures", members.JoinFailures)
	emit("refused_nodes", members.Refused)
	measureStore(m.o.Store.Stats(), emit)
	if c != nil {
		c.Backup(emit)
	}
}

func measureRequests(c *Cluster, failed failures, emit func(name string, v uint64)) {
	q, r := c.Coordinator, c.Replica
	emit("gets", q.Gets.Load())
	emit("nearest_gets", q.NearestGets.Load())
	emit("nearest_fallbacks", q.NearestFallbacks.Load())
	emit("mutations", q.Mutations.Load())
	emit("forwarded", q.Forwarded.Load())
	emit("decided_by_votes", q.DecidedByVotes.Load())
	emit("late_writes_yielded", q.Yielded.Load())
	emit("unreconciled_get", q.UnreconciledGets.Load())
	emit("write_backs", q.WriteBacks.Load())
	emit("hedged_reads", q.Hedges.Load())
	emit("takeovers", q.Takeovers.Load())
	emit("hedges_denied", q.HedgesDenied.Load())
	emit("failed_fast", q.FailedFast.Load())
	emit("summed_digests", q.SummedDigests.Load())
	emit("ordered_batches", q.OrderedBatches.Load())
	emit("ordered_mutations", q.OrderedMutations.Load())
	emit("out_of_order_mutations", q.OutOfOrder.Load())
	emit("rounds", q.Rounds.Load())
	emit("sticky_rounds", q.StickyRounds.Load())
	emit("round_retries", q.Retries.Load())
	emit("seals", q.Rewrites.Load())
	emit("partition_promises", q.Wides.Load())
	emit("partition_promise_rounds", q.WideRounds.Load())
	emit("outcome_unknown", failed.unknown)
	emit("unavailable", failed.unavailable)
	emit("folded_mutations", q.Folded.Load())
	emit("replica_reads", r.Reads.Load())
	emit("replica_prepares", r.Prepares.Load())
	emit("replica_accepts", r.Accepts.Load())
	emit("replica_nacks", r.Nacks.Load())
	emit("replica_clock_rejects", r.ClockRejects.Load())
	emit("replica_wrong_epochs", r.WrongEpochs.Load())
	emit("replica_corrupt_records", r.Corrupt.Load())
	emit("replica_disk_reads", r.DiskReads.Load())
	emit("unreachable_partitions", uint64(c.Unreachable()))
}

func measureBackground(c *Cluster, emit func(name string, v uint64)) {
	repairs := c.Repair
	emit("repair_compared", repairs.Compared.Load())
	emit("repair_taken", repairs.Taken.Load())
	emit("repair_reconciled", repairs.Reconciled.Load())
	emit("repair_failed", repairs.Failed.Load())
	emit("repair_purged", repairs.Purged.Load())
	emit("repair_purge_unconfirmed", repairs.Unconfirmed.Load())
	backlog := c.Purging()
	emit("repair_purge_lag_seconds", uint64(backlog.Lag.Seconds()))
	emit("repair_purge_overdue_partitions", uint64(backlog.Overdue))
	emit("diverged_leaves", uint64(repairs.Diverged.Load()))
	emit("repair_missed", uint64(repairs.Missed.Load()))
	emit("repair_passes", repairs.Passes.Load())
	hints := c.Hints.Counters()
	emit("hints", uint64(c.Hints.Waiting()))
	emit("hints_added", hints.Added.Load())
	emit("hints_dropped", hints.Dropped.Load())
	emit("hints_handed_off", hints.HandedOff.Load())
	emit("hints_forgotten", hints.Forgotten.Load())
	t := c.Transfers
	emit("transfer_records", t.Records.Load())
	emit("transfer_bytes", t.Bytes.Load())
	emit("transfer_loaded_records", t.LoadedRecords.Load())
	emit("transfer_loaded_bytes", t.LoadedBytes.Load())
	emit("transfer_partitions", t.Pulled.Load())
	emit("transfer_moves_ended", t.Ended.Load())
	emit("transfer_moves_undone", t.Undone.Load())
}

func measureStore(s store.Stats, emit func(name string, v uint64)) {
	emit("store_puts", uint64(s.Puts))
	emit("store_refused", uint64(s.Refused))
	emit("store_batches", uint64(s.Batches))
	emit("store_syncs", uint64(s.Syncs))
	emit("store_sync_micros", uint64(s.SyncTime.Microseconds()))
	emit("store_log_bytes", uint64(s.LogBytes))
	emit("store_applied", uint64(s.Applied))
	emit("store_stalls", uint64(s.Stalls))
	emit("store_cache_hits", uint64(s.Hits))
	emit("store_cache_misses", uint64(s.Misses))
	emit("store_corrupt", uint64(s.Corrupt))
	emit("store_overlay_bytes", uint64(s.OverlayBytes))
	emit("store_blob_bytes", uint64(s.BlobBytes))
	emit("store_blob_garbage_bytes", uint64(s.BlobGarbage))
	emit("store_blob_moved_bytes", uint64(s.BlobMoved))
	emit("store_base_bytes", uint64(s.BaseBytes))
	emit("store_base_garbage_bytes", uint64(s.BaseGarbage))
	emit("store_base_written_bytes", uint64(s.BaseWritten))
	emit("store_base_dissolved_bytes", uint64(s.BaseDissolved))
	emit("store_index_bytes", uint64(s.IndexBytes))
	emit("store_index_resident_bytes", uint64(s.ResidentIndexBytes))
	emit("store_index_locked_bytes", uint64(s.LockedIndexBytes))
	emit("store_segments", uint64(s.Segments))
}

package offline

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/host/datadir"
	"kai/node/internal/replication/replica"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/storagetest"
	"kai/node/record"
)

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// disk describes a data directory in a cluster of the nodes a, b and c, which by default has one partition and
// one key.
type disk struct {
	node     string
	state    record.Record
	meta     map[string][]byte
	cluster  string
	snapshot string
	removed  string // a file that is lost
	seen     string // a node of which it knows a later start than the one on that node's disk

	partitions int
	records    map[string]record.Record // instead of state
}

func value(stamp record.Stamp, text string) record.Record {
	ballot := record.Ballot{Epoch: 1, Stamp: stamp}
	return record.Record{Ballot: ballot, Version: stamp, Kind: record.Value, Value: []byte(text)}
}

func (d disk) create(t *testing.T) string {
	dir := t.TempDir()
	s, err := storagetest.Open(store.Options{
		Dir: dir, Logger: slog.New(slog.DiscardHandler), ReserveBytes: -1, MaxRecordBytes: 4 << 10,
		SegmentBytes: 16 << 10, MemTableBytes: 1 << 20, OverlayBytes: 1 << 20,
		BlobBytes: 1,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	d.partitions = max(1, d.partitions)
	if d.state.Kind != record.Absent {
		d.records = map[string]record.Record{"key": d.state}
	}
	for key, r := range d.records {
		key, stored := []byte(key), cluster.CommitFunc(func(err error) { done <- err })
		s.Put(ring.PartitionOf(ring.Hash(key), d.partitions), ring.Hash(key), key, record.Append(nil, key, &r), stored)
		err = errors.Join(err, <-done)
	}
	for name, v := range d.meta {
		err = errors.Join(err, cluster.PutMeta(ctx, s, name, v))
	}
	stop()
	err = errors.Join(err, <-done, s.Close(),
		os.WriteFile(filepath.Join(dir, "node.json"), fmt.Appendf(nil, `{"format":1,"node_id":%q}`, d.node), 0o600),
		datadir.FoundingStore(dir).Save(membership.FoundingState{Founded: &ring.Founding{
			ClusterID: "id" + d.cluster, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: d.partitions, VNodes: 1,
			Nodes: []ring.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}}, Snapshot: d.snapshot,
		}}))
	if d.seen != "" {
		starts := fmt.Appendf(nil, `[{"node_id":%q,"boot":1}]`, d.seen)
		content := fmt.Appendf(nil, `{"starts":%s,"crc32":%d}`, starts, crc32.ChecksumIEEE(starts))
		err = errors.Join(err, datadir.StartsFile(dir).Save(content))
	}
	if d.removed != "" {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, d.removed)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

type story struct {
	name, mutant string
	disks        []disk
	want         string // the exported value, "-" for a deletion, and "?" if the partition is in doubt
}

func stories() []story {
	older, newer, deleted, expired := value(1, "older"), value(2, "newer"), value(2, ""), value(2, "expired")
	deleted.Kind, expired.Expiry = record.Tombstone, uint32(now.Unix())
	purged := map[string][]byte{replica.PurgeFenceName(0): {3: 1, 11: 9}}
	flushed := map[string][]byte{"fence": binary.LittleEndian.AppendUint32(make([]byte, 8), 1)}
	register := func(c record.Cutoff) map[string][]byte { return map[string][]byte{cluster.FlushMeta: c.Encode()} }
	delayed := func(due time.Time) map[string][]byte {
		return register(record.Cutoff{Delay: time.Hour, Due: due, Next: record.EraAfter(due), Sequence: 1})
	}
	recovered, cancelled := register(record.Cutoff{Sequence: 1 << 32}), register(record.Cutoff{Sequence: 2})
	a, b := disk{node: "a", state: older}, disk{node: "b", state: newer}
	return []story{
		{"the newest state", "", []disk{a, b}, "newer"},
		{"a missed write", "", []disk{{node: "a"}, b}, "newer"},
		{"a deletion", "", []disk{a, {node: "b", state: deleted}}, ""},
		{"an expiry", "", []disk{a, {node: "b", state: expired}}, ""},
		{"one of three", "", []disk{a}, "older?"},
		{"one node twice", "", []disk{a, a}, "older?"},
		{"a damaged copy", "offline.Intact", []disk{a, {node: "b", state: newer, removed: "table"}}, "newer?"},
		{"a damaged third copy", "", []disk{a, b, {node: "c", removed: "table"}}, "newer"},
		{"a lost value", "", []disk{a, {node: "b", state: newer, removed: "blobs"}}, "?"},
		{"a lost value with a copy", "", []disk{{node: "a", state: newer, removed: "blobs"}, b}, "newer"},
		{"no cluster", "", []disk{{node: "a", state: older, removed: "founding.json"}}, "older?"},
		{"a former member", "offline.Members", []disk{{node: "a"}, {node: "b"}, {node: "d", state: older}}, ""},
		{"an old copy", "offline.Purged", []disk{a, {node: "b", meta: purged}, {node: "c", meta: purged}}, ""},
		{"a rejected directory", "", []disk{a, {node: "b", seen: "b"}}, "older?"},
		{"a rolled-back directory", "offline.RolledBack", []disk{a, {node: "b", seen: "a"}}, "older?"},
		{"a rolled-back third directory", "", []disk{a, b, {node: "c", seen: "a"}}, "newer"},
		{"an old copy of two", "", []disk{a, {node: "b", meta: purged}}, "older?"},
		{"two old copies, or an interrupted purge", "",
			[]disk{a, {node: "b", state: older}, {node: "c", meta: purged}}, "older?"},
		{"a write missed before a purge", "",
			[]disk{{node: "a", state: older, meta: purged}, {node: "b", meta: purged}}, "older"},
		{"a missed flush", "offline.Era", []disk{{node: "b", meta: flushed}, a}, ""},
		{"a flush before a recovery", "",
			[]disk{a, {node: "b", meta: flushed}, {node: "c", meta: recovered}}, "older"},
		{"a due flush", "", []disk{a, {node: "b", meta: delayed(now)}}, ""},
		{"a pending flush", "", []disk{a, {node: "b", meta: delayed(now.Add(time.Minute))}}, "older"},
		{"a cancelled flush", "",
			[]disk{a, {node: "b", meta: cancelled}, {node: "c", meta: delayed(now)}}, "older"},
		{"an unloaded snapshot", "", []disk{{node: "a", snapshot: "s"}, {node: "b", snapshot: "s"}}, "?"},
	}
}

func (s story) play(t *testing.T) error { return s.playWith(t, Options{}) }

func (s story) playWith(t *testing.T, o Options) error {
	got := ""
	o.Now = now
	o.Yield = func(_ []byte, r *record.Record) error {
		got += string(r.Value)
		return nil
	}
	o.Delete = func([]byte) error {
		got += "-"
		return nil
	}
	for _, d := range s.disks {
		o.Dirs = append(o.Dirs, d.create(t))
	}
	report, err := Export(t.Context(), o)
	if err != nil {
		return err
	}
	if report.Err() != nil {
		got += "?"
	}
	if got != s.want {
		return fmt.Errorf("the export is %q, want %q: %q", got, s.want, report.Warnings())
	}
	return nil
}

func TestExport(t *testing.T) {
	for _, s := range stories() {
		if err := s.play(t); err != nil {
			t.Errorf("%s: %v", s.name, err)
		}
	}
}

func TestMutants(t *testing.T) {
	for _, s := range stories() {
		if s.mutant != "" {
			t.Run(s.mutant, func(t *testing.T) {
				mutant.Catch(t, "the export is", func() error { return s.play(t) }, s.mutant)
			})
		}
	}
}

func TestExportNamesWhatItLeavesOut(t *testing.T) {
	epoch, _ := placement.RecoveredEpoch(1, 0)
	recovered := placement.AppendConfiguration(nil, ring.Configuration{Epoch: epoch, Members: []ring.NodeID{"a"}})
	survivor := disk{node: "a", meta: map[string][]byte{replica.ConfigurationName(0): recovered}}.create(t)
	lost, earlier := disk{node: "b", state: value(1, "lost")}.create(t), filepath.Join(survivor, "earlier")
	if err := os.Rename(disk{node: "c"}.create(t), earlier); err != nil {
		t.Fatal(err)
	}
	report, err := Export(t.Context(), Options{Dirs: []string{survivor, lost}})
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{lost, earlier} {
		if got := strings.Join(report.Warnings(), "\n"); !strings.Contains(got, dir+" is not included") {
			t.Errorf("the warnings do not name %s: %q", dir, got)
		}
	}
}

func TestRefusals(t *testing.T) {
	first := disk{node: "a"}.create(t)
	for want, other := range map[string]string{
		"different clusters":   disk{node: "b", cluster: "other"}.create(t),
		"cannot tell whether":  disk{node: "b", removed: "founding.json"}.create(t),
		"not a data directory": t.TempDir(),
		"no such file":         filepath.Join(first, "absent"),
	} {
		_, err := Export(t.Context(), Options{Dirs: []string{first, other}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

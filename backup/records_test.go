package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"kai/node/record"
)

// replica is a Source of encoded records whose sums, like a node's, cover only keys and ballots.
type replica struct {
	NoChangeIndex
	partitions []map[string][]byte
	random     *rand.ChaCha8
	stamp      record.Stamp
	scans      int
}

func newReplica(partitions int) *replica {
	r := &replica{partitions: make([]map[string][]byte, partitions), random: rand.NewChaCha8([32]byte{})}
	for p := range r.partitions {
		r.partitions[p] = map[string][]byte{}
	}
	return r
}

// write stores n records with the fields of template and incompressible values.
func (r *replica) write(prefix string, n, size int, template record.Record) {
	for i := range n {
		key := fmt.Sprint(prefix, i)
		r.stamp++
		template.Ballot.Stamp, template.Version, template.CAS = r.stamp, r.stamp, r.stamp
		template.Value = make([]byte, size)
		_, _ = r.random.Read(template.Value)
		r.partitions[hashOf(key)>>20%uint64(len(r.partitions))][key] = record.Append(nil, []byte(key), &template)
	}
}

func valueAt(epoch uint32) record.Record {
	return record.Record{Kind: record.Value, Ballot: record.Ballot{Epoch: epoch}}
}

// resume changes the records as the load of a snapshot does.
func (r *replica) resume() {
	for _, partition := range r.partitions {
		for key, enc := range partition {
			record.ResetEra([]byte(key), enc)
			record.Reballot([]byte(key), enc, record.Ballot{Epoch: 1, Stamp: record.PeekBallot(enc).Stamp})
			if dead, _ := record.Dead(enc, 0); dead {
				delete(partition, key)
			}
		}
	}
	r.scans = 0
}

func termOf(key string, enc []byte) uint64 {
	return fingerprintOf(append([]byte(key), enc[8:20]...))[0]
}

func (r *replica) Sums(_ context.Context, p int) ([]uint64, error) {
	sums := make([]uint64, testLeaves)
	for key, enc := range r.partitions[p] {
		sums[leafOf(key)] += termOf(key, enc)
	}
	return sums, nil
}

func (r *replica) Records(_ context.Context, p int, leaves []int, yield func(Record) error, pause func() error) error {
	r.scans++
	for key, enc := range r.partitions[p] {
		if leaf := leafOf(key); slices.Contains(leaves, leaf) {
			if err := errors.Join(yield(Record{[]byte(key), enc, leaf, termOf(key, enc)}), pause()); err != nil {
				return err
			}
		}
	}
	return nil
}

// options are those of a generation that started from origin.
func (r *replica) options(b *Bucket, cluster, origin string) Options {
	return Options{
		Bucket: b, Cluster: cluster, Node: "n1", Partitions: len(r.partitions), Leaves: testLeaves, Source: r,
		Patience: time.Hour, Look: time.Second, Logger: slog.New(slog.DiscardHandler), Urgent: true,
		IsUserRecord: func(k, v []byte) bool { return record.Holds(k, v) > 0 },
		Origin:       Origin{Snapshot: origin, SumsComparable: func(int) bool { return true }},
	}
}

// checkRestore fails unless m reads as exactly the replica's records.
func (r *replica) checkRestore(t testing.TB, b *Bucket, m *Manifest) {
	t.Helper()
	got := newReplica(len(r.partitions)).partitions
	keep := func(_ context.Context, p int, items []Item) error {
		for _, it := range items {
			got[p][string(it.Key)] = it.Value
		}
		return nil
	}
	if _, err := Restore(t.Context(), b, m, func(int) bool { return true }, false, keep); err != nil {
		t.Fatal(err)
	}
	for p, want := range r.partitions {
		if !maps.EqualFunc(got[p], want, bytes.Equal) {
			t.Fatalf("partition %d of %s differs: %d records, want %d", p, m.Snapshot, len(got[p]), len(want))
		}
	}
}

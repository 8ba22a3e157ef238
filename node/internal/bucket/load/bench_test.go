package load

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/ristretto/v2/z"

	"kai/node/internal/base/ring"
)

const benchRecords = 1_000_000

// plainBadger opens an empty Badger with default options and, like the store, no compression.
func plainBadger(b *testing.B) *badger.DB {
	b.Helper()
	db, err := badger.Open(badger.DefaultOptions(b.TempDir()).WithLogger(nil).WithCompression(0))
	if err != nil {
		b.Fatal(err)
	}
	return db
}

// stream writes sorted items with Badger's stream writer.
func stream(b *testing.B, db *badger.DB, items []*pb.KV) {
	b.Helper()
	w := db.NewStreamWriter()
	if err := w.Prepare(); err != nil {
		b.Fatal(err)
	}
	buf := z.NewBuffer(1<<20, "bench")
	defer func() { _ = buf.Release() }()
	for i, kv := range items {
		badger.KVToBuffer(kv, buf)
		if buf.LenNoPadding() > 1<<20 || i == len(items)-1 {
			if err := w.Write(buf); err != nil {
				b.Fatal(err)
			}
			buf.Reset()
		}
	}
	if err := w.Flush(); err != nil {
		b.Fatal(err)
	}
}

// prefixScan returns the size of the keys, without the prefix, and values under a prefix.
func prefixScan(b *testing.B, db *badger.DB, prefix []byte, prefetch bool) (size int64) {
	b.Helper()
	o := badger.DefaultIteratorOptions
	o.PrefetchValues, o.Prefix = prefetch, prefix
	err := db.View(func(txn *badger.Txn) error {
		it := txn.NewIterator(o)
		defer it.Close()
		for it.Rewind(); it.Valid(); it.Next() {
			item := it.Item()
			count := func(v []byte) error { size += int64(len(item.Key()) - len(prefix) + len(v)); return nil }
			if err := item.Value(count); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		b.Fatal(err)
	}
	return size
}

// BenchmarkSnapshot compares the store's scan, a snapshot to a directory and an initial load with plain Badger's
// stream writer and scans. Rates count encoded records.
func BenchmarkSnapshot(b *testing.B) {
	n := newNode(b, newBucket(b), 64)
	f, size := n.Founding, n.fill(b, benchRecords, 100)
	items := make([]*pb.KV, 0, benchRecords)
	n.scan(b, func(p ring.Partition, key, enc []byte) {
		key = append(binary.BigEndian.AppendUint32(nil, uint32(p)), key...)
		items = append(items, &pb.KV{Key: key, Value: slices.Clone(enc), Version: 1})
	})
	b.Run("stream writer", func(b *testing.B) {
		b.SetBytes(size)
		for b.Loop() {
			b.StopTimer()
			db := plainBadger(b)
			b.StartTimer()
			stream(b, db, items)
			b.StopTimer()
			_ = db.Close()
			b.StartTimer()
		}
	})
	plain := plainBadger(b)
	stream(b, plain, items)
	defer plain.Close()
	items = nil
	for _, prefetch := range []bool{true, false} {
		b.Run(fmt.Sprintf("prefix scan of Badger/prefetch=%t", prefetch), func(b *testing.B) {
			b.SetBytes(size)
			for b.Loop() {
				got := int64(0)
				for p := range ring.Partition(f.Partitions) {
					got += prefixScan(b, plain, binary.BigEndian.AppendUint32(nil, uint32(p)), prefetch)
				}
				if got != size {
					b.Fatalf("%d bytes instead of %d", got, size)
				}
			}
		})
	}
	b.Run("scan", func(b *testing.B) {
		b.SetBytes(size)
		for b.Loop() {
			got := int64(0)
			n.scan(b, func(_ ring.Partition, key, enc []byte) { got += int64(len(key) + len(enc)) })
			if got != size {
				b.Fatalf("%d bytes instead of %d", got, size)
			}
		}
	})
	n.snapshot(b, testCluster, "s")
	taken := 0
	b.Run("snapshot", func(b *testing.B) {
		b.SetBytes(size)
		for b.Loop() {
			taken++
			name := fmt.Sprint("bench", taken) // also the cluster's, so that the snapshot has no parent
			b.ReportMetric(float64(n.snapshot(b, name, name))/float64(size), "uploaded/raw")
		}
	})
	b.Run("load", func(b *testing.B) {
		b.SetBytes(size)
		for b.Loop() {
			b.StopTimer()
			target := newNode(b, n.bucket, f.Partitions)
			b.StartTimer()
			a := newAttempt(target.Options)
			if err := a.run(b.Context()); err != nil || a.records.Load() != benchRecords {
				b.Fatalf("%d records, %v", a.records.Load(), err)
			}
			b.StopTimer()
			target.stop()
			b.StartTimer()
		}
	})
}

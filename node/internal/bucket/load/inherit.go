package load

import (
	"bytes"
	"context"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/internal/cluster"
	"kai/node/record"
)

// inheritance is what a new cluster derives from its snapshot besides the records. All initial members derive the same.
type inheritance struct {
	// expired is the time, in Unix seconds, up to which expired values are dropped.
	expired uint32
	// flush is the pending delayed flush, or zero.
	flush record.Cutoff
}

// inherit precedes any load of m. A cluster inherits a pending flush from a tail, or from a hibernation's snapshot.
// A snapshot that an operator chose passes none on: it may have been chosen to undo that very flush.
func (a *attempt) inherit(ctx context.Context, m *backup.Manifest) error {
	a.inherited = inheritance{expired: source.ExpiredAtLoad(m)}
	var decided bool
	if a.inherited.flush, decided = a.tailFlush(); decided || !a.resumed {
		return nil
	}
	enc, err := a.findRegister(ctx, m)
	if err == nil && a.damage != nil && a.damage.lost[registerPartition(m)] != nil {
		enc, err = readRegisterCopy(ctx, a.Quarantine.o.Bucket, m)
	}
	if err == nil {
		a.inherited.flush = pendingIn(enc)
	}
	return err
}

func registerPartition(m *backup.Manifest) int {
	return int(ring.PartitionOf(ring.Hash(record.CutoffKey()), m.Partitions))
}

// readRegister returns the encoded flush register of a snapshot, or nil.
func readRegister(ctx context.Context, from Snapshots, m *backup.Manifest) (enc []byte, err error) {
	key, home := record.CutoffKey(), registerPartition(m)
	keep := func(_ context.Context, _ int, items []backup.Item) error {
		for _, item := range items {
			if bytes.Equal(item.Key, key) {
				enc = item.Value
			}
		}
		return nil
	}
	err = from.Read(ctx, m, func(p int) bool { return p == home }, keep)
	return enc, err
}

// copyTimeout bounds one request for the register's copy. The callers retry.
const copyTimeout = 10 * time.Second

func registerCopyKey(m *backup.Manifest) string { return "snapshots/" + m.Snapshot + "/FLUSH" }

// CopyRegister stores a hibernation's flush register beside its snapshot. A pending flush concerns every partition, so
// it must outlive damage to the one that holds the register.
func CopyRegister(ctx context.Context, b *backup.Bucket, snapshot string) error {
	m, err := backup.Open(ctx, b, snapshot)
	if err != nil || m.Entries[registerPartition(m)].Unavailable != "" {
		return err
	}
	open := func(context.Context) (*backup.Bucket, error) { return b, nil }
	enc, err := readRegister(ctx, FromBucket(open, nil, m.Cluster), m)
	if err != nil || enc == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	return b.WriteAll(ctx, registerCopyKey(m), enc, nil)
}

func readRegisterCopy(ctx context.Context, bucket opener, m *backup.Manifest) ([]byte, error) {
	b, err := bucket(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	return backup.ReadOptional(ctx, b, registerCopyKey(m))
}

// storeFlush gives this node the pending flush even if it does not hold the register, so that it does not serve before
// running one that is due.
func (a *attempt) storeFlush(ctx context.Context) error {
	if a.inherited.flush.Delay == 0 {
		return nil
	}
	return cluster.PutMeta(ctx, a.Meta, cluster.FlushMeta, a.inherited.flush.Encode())
}

// pendingFlush returns the delayed flush of a register, for a cluster that has had no flush and no recovery.
func pendingFlush(old record.Cutoff) record.Cutoff {
	if old.Delay == 0 {
		return record.Cutoff{}
	}
	return record.Cutoff{Delay: old.Delay, Due: old.Due, Next: old.Next, Sequence: min(old.Sequence, 1)}
}

// register returns what the new cluster stores for an internal record of the previous one: nil, unless it is the flush
// register and holds a pending flush.
func (i inheritance) register(key, enc []byte) []byte {
	var r record.Record
	if i.flush.Delay == 0 || !bytes.Equal(key, record.CutoffKey()) || record.Decode(key, enc, &r) != nil {
		return nil
	}
	r.Value = i.flush.Encode()
	return record.Append(nil, key, &r)
}

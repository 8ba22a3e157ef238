package load

import (
	"context"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/record"
)

// InheritedFlush returns the delayed flush that cluster f has started with, or zero. resumed is the result of
// Options.Resumed.
func InheritedFlush(
	ctx context.Context, b *backup.Bucket, f ring.Founding, resumed bool,
) (none record.Cutoff, err error) {
	if t, err := source.OpenTail(ctx, b, f.Snapshot); err != nil {
		return none, err
	} else if t != nil {
		return pendingFlush(record.ParseCutoff([]byte(t.Flush))), nil
	}
	if !resumed {
		return none, nil
	}
	m, err := backup.Open(ctx, b, f.Snapshot)
	if err != nil {
		return none, err
	}
	open := func(context.Context) (*backup.Bucket, error) { return b, nil }
	enc, err := readRegister(ctx, FromBucket(open, nil, m.Cluster), m)
	if backup.IsDamage(err) {
		enc, err = readRegisterCopy(ctx, open, m)
	}
	return pendingIn(enc), err
}

// pendingIn is pendingFlush for an encoded register, which may be nil.
func pendingIn(enc []byte) record.Cutoff {
	var r record.Record
	if record.Decode(record.CutoffKey(), enc, &r) != nil {
		return record.Cutoff{}
	}
	return pendingFlush(record.ParseCutoff(r.Value))
}

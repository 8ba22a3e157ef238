package backup

import (
	"context"
	"errors"
	"maps"
	"time"

	"go.opentelemetry.io/otel"
	"gocloud.dev/gcerrors"
)

// complete writes the manifest, or reads the one that another node wrote first. If packs were lost since the
// parts were written, it discards the affected entries instead and leaves t.done.Manifest nil.
func (t *snapshotRun) complete(ctx context.Context, covered map[int]Entry) error {
	ctx, span := otel.Tracer("kai").Start(ctx, "snapshot.manifest")
	defer span.End()
	m := &Manifest{Begin: t.begin, Completed: t.clusterTime()}
	for p := range t.o.Partitions {
		m.Entries = append(m.Entries, covered[p])
	}
	m.Format, m.Cut = formatOf(m.Entries), t.cut
	if err := t.readSuspects(ctx, m); err != nil {
		return err
	}
	lost, err := Unusable(ctx, t.o.Bucket, m)
	if err != nil {
		return err
	}
	for id := range m.Packs() {
		if t.lost[id] { // its marker may not have been written
			lost[id] = true
		}
	}
	if len(lost) > 0 {
		t.o.Logger.Warn("packs were lost or damaged during the snapshot; uploading their records again",
			"snapshot", m.Snapshot, "packs", len(lost))
		maps.Copy(t.lost, lost)
		t.uploaded = nil
		select { // a bucket that loses everything must not cause a busy loop
		case <-ctx.Done():
		case <-time.After(t.o.Look):
		}
		if t.o.Bucket.Now().After(t.begin.Expires) {
			return errors.New("backup: the snapshot has expired because the bucket keeps losing packs")
		}
		return ctx.Err()
	}
	if err = t.putManifest(ctx, *m); gcerrors.Code(err) == gcerrors.FailedPrecondition {
		t.done.Manifest, err = Open(ctx, t.o.Bucket, m.Snapshot)
	}
	return err
}

func (t *snapshotRun) putManifest(ctx context.Context, m Manifest) (err error) {
	var content []byte
	if content, m.signature, err = t.o.Bucket.Key.sign(manifestKey(m.Snapshot), m); err != nil {
		return err
	}
	t.done.Puts++
	if err := put(ctx, t.o.Bucket, manifestKey(m.Snapshot), content, true); err != nil {
		return err
	}
	t.done.Manifest = &m
	t.done.Bytes += int64(len(content))
	return nil
}

package backup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"gocloud.dev/blob"
	"gocloud.dev/gcerrors"
)

// covered returns the first usable entry that the parts hold for each partition. It reads each part once: there
// may be a thousand after an hour, and a waiting node calls it every few seconds.
func (t *taking) covered(ctx context.Context) (map[int]Entry, error) {
	if t.there == nil {
		t.there, t.known = map[int]Entry{}, map[string]bool{}
	}
	dir, listed := partsDir(t.begin.Snapshot), 0
	err := list(ctx, t.o.Bucket, dir, false, func(o *blob.ListObject) error {
		if listed++; t.known[o.Key] {
			return nil
		}
		t.known[o.Key] = true
		if n, ok := strings.CutPrefix(o.Key, dir+t.o.Node+"-"); ok {
			if n, err := strconv.Atoi(n); err == nil {
				t.parts = max(t.parts, n)
			}
		}
		return t.readPart(ctx, o.Key)
	})
	if err != nil {
		return nil, err
	}
	begun, err := exists(ctx, t.o.Bucket, beginKey(t.begin.Snapshot))
	if err == nil && (!begun || listed < len(t.known)) {
		err = ErrRemoved
	}
	return t.there, err
}

// readPart adds the entries of a part to t.there, unless it is damaged or forged.
func (t *taking) readPart(ctx context.Context, key string) error {
	var p Part
	err := document(ctx, t.o.Bucket, key, &p)
	if err == nil && len(p.Entries) > 0 && !t.accepts(key, &p) {
		err = ErrUnauthenticated
	}
	if errors.Is(err, ErrDamaged) || errors.Is(err, ErrUnauthenticated) {
		t.o.Logger.Warn("ignoring a snapshot part; its partitions are uploaded again", "part", key, "error", err)
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range p.Entries {
		_, covered := t.there[e.Partition]
		if covered || e.Partition < 0 || e.Partition >= t.o.Partitions ||
			slices.ContainsFunc(e.Packs, func(p Pack) bool { return t.lost[p.ID] }) {
			continue
		}
		t.there[e.Partition] = e
		if !p.Cut.IsZero() && p.Cut.Before(t.cut) {
			t.cut = p.Cut
		}
	}
	return nil
}

func (t *taking) accepts(key string, p *Part) bool {
	if t.o.Bucket.Key == nil || !t.strict && p.signature == (signature{}) {
		return p.Snapshot == t.begin.Snapshot
	}
	return t.o.Bucket.Key.verifies(key, p.signature) && p.Cluster == t.o.Cluster
}

// complete writes the manifest, or reads the one that another node wrote first. If packs were lost since the
// parts were written, it discards the affected entries instead and leaves t.done.Manifest nil.
func (t *taking) complete(ctx context.Context, covered map[int]Entry) error {
	ctx, span := otel.Tracer("kai").Start(ctx, "snapshot.manifest")
	defer span.End()
	m := &Manifest{Begin: t.begin, Completed: time.Now().UTC()}
	for p := range t.o.Partitions {
		m.Entries = append(m.Entries, covered[p])
	}
	m.Format, m.Cut = formatOf(m.Entries), t.cut
	lost, err := Unusable(ctx, t.o.Bucket, m)
	if err != nil {
		return err
	}
	if len(lost) > 0 {
		t.o.Logger.Warn("packs were lost or damaged during the snapshot; uploading their records again",
			"snapshot", m.Snapshot, "packs", len(lost))
		maps.Copy(t.lost, lost)
		t.there = nil
		select { // a bucket that loses everything must not cause a busy loop
		case <-ctx.Done():
		case <-time.After(t.o.Look):
		}
		if time.Now().After(t.begin.Expires) {
			return errors.New("backup: the snapshot has expired because the bucket keeps losing packs")
		}
		return ctx.Err()
	}
	if err = t.putManifest(ctx, *m, true); gcerrors.Code(err) == gcerrors.FailedPrecondition {
		t.done.Manifest, err = Open(ctx, t.o.Bucket, m.Snapshot)
	}
	return err
}

func (t *taking) putManifest(ctx context.Context, m Manifest, fresh bool) (err error) {
	var content []byte
	if content, m.signature, err = t.o.Bucket.Key.sign(manifestKey(m.Snapshot), m); err != nil {
		return err
	}
	t.done.Puts++
	if err := put(ctx, t.o.Bucket, manifestKey(m.Snapshot), content, fresh); err != nil {
		return err
	}
	t.done.Manifest = &m
	t.done.Bytes += int64(len(content))
	return nil
}

// countersign signs a manifest that an older node of a mixed cluster completed. If that node was downgraded
// during the snapshot, the manifest may refer to frames that readers accept only with a signature.
func (t *taking) countersign(ctx context.Context) {
	b, m := t.o.Bucket, t.done.Manifest
	if b.Key == nil || t.requiresSignatures() || b.Signed(m) || m.Key != b.Key.ID() || m.Cluster != t.o.Cluster {
		return
	}
	if m.Cut.After(t.begin.Cut) || m.Partitions != t.o.Partitions || m.Leaves != t.o.Leaves {
		t.o.Logger.Warn("not signing a manifest that differs from its snapshot; check who can write to the bucket",
			"snapshot", m.Snapshot)
		return
	}
	if err := t.putManifest(ctx, *m, false); err != nil {
		t.o.Logger.Warn("cannot sign the manifest that an older node wrote", "snapshot", m.Snapshot, "error", err)
	}
}

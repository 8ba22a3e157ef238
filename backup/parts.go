package backup

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
)

// This file reads the parts in which the nodes of a snapshot publish their progress; see progress.go.

// newParts is the parts that this node had not read before. One that is damaged or forged has no entries.
type newParts struct {
	keys  []string
	parts []Part
}

// readProgress returns an entry for each partition that any node has uploaded. It reads each part only once: there may
// be a thousand after an hour, and a waiting node calls it every few seconds.
func (t *snapshotRun) readProgress(ctx context.Context) (map[int]Entry, error) {
	if t.uploaded == nil {
		t.uploaded, t.partsRead = map[int]Entry{}, map[string]bool{}
	}
	s, err := t.readNewParts(ctx, t.partsRead)
	if err == nil {
		t.addParts(s)
	}
	return t.uploaded, err
}

// readNewParts reads the parts that are not in known. It fails with ErrRemoved if a known part or the BEGIN document
// has vanished. It changes nothing in t, so an exchange may call it.
func (t *snapshotRun) readNewParts(ctx context.Context, known map[string]bool) (*newParts, error) {
	keys, err := listKeys(ctx, t.o.Bucket, partsDir(t.begin.Snapshot))
	if err != nil {
		return nil, err
	}
	listed := len(keys)
	s := &newParts{keys: slices.DeleteFunc(keys, func(key string) bool { return known[key] })}
	if listed-len(s.keys) < len(known) {
		return nil, ErrRemoved
	}
	s.parts = make([]Part, len(s.keys))
	err = inParallel(ctx, smallRequests, len(s.keys)+1, func(ctx context.Context, i int) (err error) {
		if i < len(s.keys) {
			s.parts[i], err = t.readPart(ctx, s.keys[i])
			return err
		}
		begun, err := exists(ctx, t.o.Bucket, beginKey(t.begin.Snapshot))
		if err == nil && !begun {
			return ErrRemoved
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (t *snapshotRun) readPart(ctx context.Context, key string) (p Part, err error) {
	if err = document(ctx, t.o.Bucket, key, &p); err == nil && len(p.Entries) > 0 && !t.accepts(key, &p) {
		err = ErrUnauthenticated
	}
	if errors.Is(err, ErrDamaged) || errors.Is(err, ErrUnauthenticated) {
		t.o.Logger.Warn("ignoring a snapshot part; its partitions are uploaded again", "part", key, "error", err)
		return Part{}, nil
	}
	return p, err
}

// accepts reports whether a part belongs to this snapshot. With a backup key, only its signature can show that.
func (t *snapshotRun) accepts(key string, p *Part) bool {
	if t.o.Bucket.Key == nil {
		return p.Snapshot == t.begin.Snapshot
	}
	return t.o.Bucket.Key.verifies(key, p.signature) && p.Cluster == t.o.Cluster
}

// addParts enters the partitions that the parts list in t.uploaded. The first entry of a partition wins, unless it uses
// a pack that is known to be lost. The snapshot can vouch only for the earliest cut among the parts that it uses.
func (t *snapshotRun) addParts(s *newParts) {
	for i, p := range s.parts {
		t.partsRead[s.keys[i]] = true
		if n, err := strconv.Atoi(strings.TrimPrefix(s.keys[i], t.partPrefix())); err == nil {
			t.partNumber = max(t.partNumber, n)
		}
		for _, e := range p.Entries {
			_, covered := t.uploaded[e.Partition]
			if covered || e.Partition < 0 || e.Partition >= t.o.Partitions ||
				slices.ContainsFunc(e.Packs, func(p Pack) bool { return t.lost[p.ID] }) {
				continue
			}
			t.uploaded[e.Partition] = e
			if !p.Cut.IsZero() && p.Cut.Before(t.cut) {
				t.cut = p.Cut
			}
		}
	}
	t.done.Covered = len(t.uploaded)
}

package backup

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	"gocloud.dev/blob"
)

// KeyUse is what a bucket holds under one key.
type KeyUse struct {
	ID         string `json:"id"`
	Configured bool   `json:"configured"` // it is in the bucket's ring
	// Snapshots are complete or in progress, oldest first.
	Snapshots []string `json:"snapshots"`
	// Origin is the one among them that the current generation started from. Prune keeps it whatever its age.
	// It is set only if a newer snapshot is complete: until then it is the only copy of the data.
	Origin string `json:"origin,omitempty"`
	// LogObjects is nil if they were not counted, because snapshots need every key of the ring anyway.
	LogObjects *int `json:"log_objects,omitempty"`
	// Newest is the time of the last snapshot or counted log object.
	Newest time.Time `json:"newest,omitzero"`
}

// KeyUsage lists the keys of the bucket's ring, in order, and then the others that its snapshots are encrypted with.
// It decrypts nothing. progress may be nil; it hears of the log objects that were examined, one call at a time.
func KeyUsage(ctx context.Context, b *Bucket, progress func(done, of int)) ([]KeyUse, error) {
	var uses []KeyUse
	use := func(id string, at time.Time) *KeyUse {
		i := slices.IndexFunc(uses, func(u KeyUse) bool { return u.ID == id })
		if i < 0 {
			i, uses = len(uses), append(uses, KeyUse{ID: id, Configured: b.Key.Has(id), Snapshots: []string{}})
		}
		if at.After(uses[i].Newest) {
			uses[i].Newest = at
		}
		return &uses[i]
	}
	for _, id := range b.Key.IDs() {
		use(id, time.Time{})
	}
	all, err := outlines(ctx, b)
	if err != nil {
		return nil, err
	}
	origins, err := beginnings(ctx, b)
	if err != nil {
		return nil, err
	}
	for i, s := range all {
		if s.Err != nil && !missing(s.Err) {
			return nil, fmt.Errorf("backup: the key of snapshot %s is unknown: %w", s.Snapshot, s.Err)
		}
		if s.Key == "" || !s.Complete() && b.Now().After(s.Expires) {
			continue
		}
		u := use(s.Key, s.Cut)
		u.Snapshots = append(u.Snapshots, s.Snapshot)
		if origins[s.Snapshot] != "" && slices.ContainsFunc(all[i+1:], Summary.Complete) {
			u.Origin = s.Snapshot
		}
	}
	if !slices.ContainsFunc(uses, func(u KeyUse) bool { return u.Configured && !u.HasSnapshots() }) {
		return uses, nil
	}
	counts := map[string]int{}
	err = logKeys(ctx, b, progress, func(id string, at time.Time) {
		use(id, at)
		counts[id]++
	})
	for i := range uses {
		uses[i].LogObjects = new(counts[uses[i].ID])
	}
	return uses, err
}

// HasSnapshots reports whether a snapshot other than Origin needs the key.
func (u KeyUse) HasSnapshots() bool {
	return slices.ContainsFunc(u.Snapshots, func(name string) bool { return name != u.Origin })
}

// logKeys calls visit, one call at a time, with the key ID of each encrypted object of the log.
func logKeys(ctx context.Context, b *Bucket, progress func(done, of int), visit func(id string, at time.Time)) error {
	var objects []LogObject
	err := list(ctx, b, logDir, true, func(dir *blob.ListObject) error {
		listed, err := ListLog(ctx, b, path.Base(dir.Key), time.Time{})
		objects = append(objects, listed...)
		return err
	})
	if err != nil {
		return err
	}
	const lengthPrefix, envelope = 4, 32
	var mu sync.Mutex
	done := 0
	return sideBySide(ctx, len(objects), func(ctx context.Context, i int) error {
		o := objects[i]
		start, err := getRange(ctx, b, o.Name, lengthPrefix, envelope)
		if unread(err) { // one that is gone or too short needs no key
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		if rest, ok := bytes.CutPrefix(start, objectMagic); ok && rest[0] > 0 && int(rest[0]) < len(rest) {
			visit(string(rest[1:][:rest[0]]), o.Time)
		}
		if done++; progress != nil {
			progress(done, len(objects))
		}
		return nil
	})
}

package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"kai/backup"
	"kai/node/ring"
)

// Generation is a cluster that has held a name.
type Generation struct {
	backup.Founded
	// Origin is the snapshot that it began with, if any. continuous.Open adds the tail that may follow it.
	Origin string
}

// FoundingOf decodes a registration.
func FoundingOf(f *backup.Founded) (founding ring.Founding, err error) {
	if err = json.Unmarshal(f.Founding, &founding); err != nil {
		err = fmt.Errorf("cannot read the registration of cluster %s: %w", f.Cluster, err)
	}
	return founding, err
}

// Generations returns all generations of a cluster's name, oldest first, and the index of that cluster among them.
func Generations(ctx context.Context, b *backup.Bucket, cluster string) (all []Generation, own int, err error) {
	registered, err := backup.Registrations(ctx, b)
	if err != nil {
		return nil, 0, err
	}
	i := slices.IndexFunc(registered, func(f backup.Founded) bool { return f.Cluster == cluster })
	if i < 0 {
		return []Generation{{Founded: backup.Founded{Cluster: cluster}}}, 0, nil
	}
	for k, f := range registered {
		if f.Name != registered[i].Name {
			continue
		}
		founding, err := FoundingOf(&f)
		if err != nil {
			return nil, 0, err
		}
		if k == i {
			own = len(all)
		}
		all = append(all, Generation{f, backup.BaseOf(founding.Snapshot)})
	}
	return all, own, nil
}

// BaseAt returns the snapshot that the generation's log extends at t, or nil. A snapshot may hold any write from
// before its completion, so its cut does not decide. It fails if a snapshot that could not be read may be the one.
func (g Generation) BaseAt(all []backup.Summary, t time.Time) (base *backup.Manifest, err error) {
	for _, s := range all {
		own := s.Cluster == g.Cluster
		if !s.Complete() || !own && s.Snapshot != g.Origin {
			continue
		}
		if (own || base == nil) && (t.IsZero() || !s.Manifest.Completed.After(t) && (own || !g.At.After(t))) {
			base = s.Manifest
		}
	}
	for _, s := range all {
		related := s.Cluster == g.Cluster || s.Snapshot == g.Origin
		between := (base == nil || !s.Cut.Before(base.Cut)) && (t.IsZero() || !s.Cut.After(t))
		if err := Unread(s); err != nil && (s.Cluster == "" || related && between) {
			return base, err
		}
	}
	return base, nil
}

// Unread returns an error if a snapshot could not be read, although it is neither missing, damaged nor forged.
func Unread(s backup.Summary) error {
	if s.Err == nil || backup.IsDamage(s.Err) || errors.Is(s.Err, backup.ErrUnauthenticated) {
		return nil
	}
	return fmt.Errorf("snapshot %s cannot be read: %w; try again, or name another one from kai backup list",
		s.Snapshot, s.Err)
}

// LatestBase returns the snapshot that a cluster's log extends to its latest point, or nil.
func LatestBase(ctx context.Context, b *backup.Bucket, all []backup.Summary, cluster string) (*backup.Manifest, error) {
	generations, own, err := Generations(ctx, b, cluster)
	if err != nil {
		return nil, err
	}
	return generations[own].BaseAt(all, time.Time{})
}

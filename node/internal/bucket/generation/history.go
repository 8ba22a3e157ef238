package generation

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"kai/backup"
	"kai/node/internal/base/ring"
)

// This file answers questions about the past. Registrations and seals never change, so each can be read alone.

// SealOf returns the seal of a generation, or nil if it has none or that has been pruned.
func SealOf(ctx context.Context, b *backup.Bucket, name string, number uint32) (*backup.Sealed, error) {
	return backup.SealOf(ctx, b, name, number)
}

// Registrations returns the registrations of a name, oldest first.
func Registrations(ctx context.Context, b *backup.Bucket, name string) ([]backup.Founded, error) {
	all, err := backup.Registrations(ctx, b)
	return slices.DeleteFunc(all, func(f backup.Founded) bool { return f.Name != name }), err
}

// LastNumber returns the highest generation of a name of which the bucket has any object, or 0.
func LastNumber(ctx context.Context, b *backup.Bucket, name string) (uint32, error) {
	return backup.LastGeneration(ctx, b, name)
}

// RegistrationOf returns the registration of a cluster. Without one, only its field Cluster is set.
func RegistrationOf(ctx context.Context, b *backup.Bucket, cluster string) (backup.Founded, error) {
	return backup.RegistrationOf(ctx, b, cluster)
}

// NewestOf returns the state of the newest generation of the name that a cluster holds or has held. It is Absent if the
// cluster was never registered.
func NewestOf(ctx context.Context, b *backup.Bucket, cluster string) (State, error) {
	f, err := backup.NewestRegistration(ctx, b, cluster)
	if err != nil || f == nil {
		return Unregistered(b, "", 0), err
	}
	return Read(ctx, b, f.Name, f.Generation)
}

// Successors returns, for each of the clusters that has held a name before, the newest cluster of that name.
func Successors(ctx context.Context, b *backup.Bucket, clusters map[string]bool) (map[string]string, error) {
	return backup.Heirs(ctx, b, clusters, true)
}

// FoundingOf decodes a registration. Unlike State.Founding, it accepts one that contradicts itself, because an
// operator must be able to end such a generation.
func FoundingOf(f *backup.Founded) (founding ring.Founding, err error) {
	if err = json.Unmarshal(f.Founding, &founding); err != nil {
		err = fmt.Errorf("cannot read the registration of cluster %s: %w", f.Cluster, err)
	}
	return founding, err
}

// Lineage returns the registrations of a cluster's name, oldest first, and the index of that cluster among them. A
// cluster that is not registered stands alone.
func Lineage(ctx context.Context, b *backup.Bucket, cluster string) (all []backup.Founded, own int, err error) {
	if all, err = backup.Registrations(ctx, b); err != nil {
		return nil, 0, err
	}
	isOwn := func(f backup.Founded) bool { return f.Cluster == cluster }
	if own = slices.IndexFunc(all, isOwn); own < 0 {
		return []backup.Founded{{Cluster: cluster}}, 0, nil
	}
	name := all[own].Name
	all = slices.DeleteFunc(all, func(f backup.Founded) bool { return f.Name != name })
	return all, slices.IndexFunc(all, isOwn), nil
}

package catalog

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"kai/backup"
	"kai/node/ring"
)

// FoundingOf decodes a registration.
func FoundingOf(f *backup.Founded) (founding ring.Founding, err error) {
	if err = json.Unmarshal(f.Founding, &founding); err != nil {
		err = fmt.Errorf("cannot read the registration of cluster %s: %w", f.Cluster, err)
	}
	return founding, err
}

// Generations returns all generations of a cluster's name, oldest first, and the index of that cluster among them.
func Generations(ctx context.Context, b *backup.Bucket, cluster string) (all []backup.Founded, own int, err error) {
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

// EndOf returns the snapshot or tail with which a generation is sealed or hibernates, or "".
func EndOf(ctx context.Context, b *backup.Bucket, g backup.Founded) (string, error) {
	if seal, err := backup.SealOf(ctx, b, g.Name, g.Generation); err != nil {
		return "", err
	} else if seal != nil {
		return seal.Snapshot, nil
	}
	h, err := backup.Generation{Name: g.Name, Number: g.Generation, Cluster: g.Cluster}.Hibernation(ctx, b)
	return h.Snapshot, err
}

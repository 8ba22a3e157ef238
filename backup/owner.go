package backup

import (
	"context"
	"net/url"
	"path"

	"gocloud.dev/blob"
)

// ClusterNames returns the names under which clusters are registered in the bucket. It takes one request.
func ClusterNames(ctx context.Context, b *Bucket) (names []string, err error) {
	err = list(ctx, b, clustersDir, true, func(o *blob.ListObject) error {
		if name, invalid := url.PathUnescape(path.Base(o.Key)); o.IsDir && invalid == nil {
			names = append(names, name)
		}
		return nil
	})
	return names, err
}

// named returns the part of the registry that belongs to a name, or all of it if the name is empty.
func (r registry) named(name string) registry {
	if name == "" {
		return r
	}
	own := registry{}
	if all, registered := r[url.PathEscape(name)]; registered {
		own[url.PathEscape(name)] = all
	}
	return own
}

// mayPrune reports whether a prune may remove snapshots and log objects of a cluster. generations is the result of
// trace. A cluster without a registration could belong to any name, so it is left alone if the bucket has another one.
func (r registry) mayPrune(o PruneOptions, cluster string, generations map[string]traced) bool {
	if o.Name == "" || cluster == o.Forget {
		return true
	}
	if g, registered := generations[cluster]; registered {
		return g.name == url.PathEscape(o.Name)
	}
	return len(r.named(o.Name)) == len(r)
}

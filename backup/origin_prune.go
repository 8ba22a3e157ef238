package backup

import (
	"cmp"
	"context"
	"slices"
)

// originSources returns the clusters that took the origin of an open generation without a snapshot of its own. Such a
// generation may serve partitions that nobody has read yet. If one turns out damaged, it is rebuilt from that cluster's
// older snapshots, its log, and what it started from, which originSources adds to keep with the cluster of each.
// The same holds for a snapshot that the generation's unavailable partitions refer to.
//
// Earlier clusters are no source, so generations that never prune after their first snapshot do not fill the bucket.
func (r registry) originSources(
	ctx context.Context, b *Bucket, all []Summary, forget string, keep map[string]string,
) (sources []string, err error) {
	clusterOf, newestOf := map[string]string{}, map[string]string{}
	for _, s := range all {
		if s.Complete() {
			clusterOf[s.Snapshot], newestOf[s.Cluster] = s.Cluster, s.Snapshot
		}
	}
	for _, generations := range r.generations() {
		last := len(generations) - 1
		newest, ended := generations[last], generations[:last]
		if last == 0 || newest.founded == nil || newest.sealed != nil {
			continue
		}
		var open Founded
		if err := document(ctx, b, newest.founded.Key, &open); err != nil {
			return nil, err
		}
		start, err := lastSeal(ctx, b, ended)
		if err != nil {
			return nil, err
		}
		own := newestOf[open.Cluster]
		origins := map[string]string{cmp.Or(own, start.Snapshot): ""}
		delete(origins, "") // a generation may start with nothing
		if err := keepUnavailable(ctx, b, origins); err != nil {
			return nil, err
		}
		delete(origins, own)
		for origin := range origins {
			source := clusterOf[BaseOf(origin)]
			if source == "" || source == forget {
				continue
			}
			sources = append(sources, source)
			if start, err = startOf(ctx, b, ended, source); err != nil {
				return nil, err
			}
			if cluster, present := clusterOf[BaseOf(start.Snapshot)]; present {
				keep[start.Snapshot] = cluster
			}
		}
	}
	return sources, nil
}

// lastSeal returns the seal of the last of some generations. It is zero if there is none.
func lastSeal(ctx context.Context, b *Bucket, generations []*storedGeneration) (s Sealed, err error) {
	if last := len(generations) - 1; last >= 0 && generations[last].sealed != nil {
		err = document(ctx, b, generations[last].sealed.Key, &s)
	}
	return s, err
}

// startOf returns the seal before that of a cluster. It is zero if there is none.
func startOf(ctx context.Context, b *Bucket, ended []*storedGeneration, cluster string) (Sealed, error) {
	for i := range slices.Backward(ended) {
		if s, err := lastSeal(ctx, b, ended[:i+1]); err != nil {
			return Sealed{}, err
		} else if s.Cluster == cluster {
			return lastSeal(ctx, b, ended[:i])
		}
	}
	return Sealed{}, nil
}

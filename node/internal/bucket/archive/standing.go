package archive

import (
	"context"
	"fmt"

	"kai/backup"
	"kai/node/ring"
)

// Standing is what the bucket says about a provisional cluster.
type Standing uint8

const (
	// Hibernating means that the old nodes can still resume instead. The next step is Succeed.
	Hibernating Standing = iota
	// Vacant means that the previous generation is sealed and has no successor. The next step is Claim.
	Vacant
	// Registered means that the cluster holds its generation.
	Registered
	// Overtaken means that the cluster can never serve.
	Overtaken
)

// Standing returns the standing of the provisional cluster f.
func (r Registry) Standing(ctx context.Context, f ring.Founding) (Standing, error) {
	g, err := r.newest(ctx)
	switch {
	case err != nil:
		return 0, err
	case g.Founded != nil && g.Founded.ClusterID == f.ClusterID:
		return Registered, nil
	case g.Generation < f.Generation-1: // the loaded data may be the last copy, so it is not given up
		return 0, fmt.Errorf("the bucket has no record of generation %d of cluster %q, which this node is resuming; "+
			"check KAI_BACKUP_URL, or restore the bucket's clusters/ directory", f.Generation-1, f.Name)
	case g.Generation >= f.Generation, g.Snapshot != f.Snapshot:
		return Overtaken, nil
	case g.Hibernated:
		return Hibernating, nil
	case g.TakenOver:
		return Vacant, nil
	}
	return Overtaken, nil
}

// Succeed ends the hibernated generation whose snapshot the provisional cluster f has loaded, unless its own nodes have
// resumed first. Standing tells the outcome.
func (r Registry) Succeed(ctx context.Context, f ring.Founding) error {
	b, err := r.Bucket(ctx)
	if err != nil {
		return err
	}
	newest, sealed, err := backup.Generations(ctx, b.Unlimited(), r.Name)
	if err != nil || newest == nil || sealed != nil || newest.Generation != f.Generation-1 {
		return r.failed(err)
	}
	previous := ring.Founding{Name: r.Name, Generation: newest.Generation, ClusterID: newest.Cluster}
	return r.failed(r.hibernations(previous).Succeed(ctx, f.Snapshot))
}

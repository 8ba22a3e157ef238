package archive

import (
	"context"
	"errors"
	"time"

	"kai/node/internal/bucket/generation"
)

// checkGeneration reads the cluster's generation and reports whether it is sealed. After an error, nothing that was
// uploaded counts as a backup. It only reports the faults that leave snapshots possible.
func (a *Archiver) checkGeneration(ctx context.Context) (ended bool, err error) {
	g, err := a.o.Generation.KeepRegistered(ctx)
	switch {
	case errors.Is(err, generation.ErrWrongBucket):
		a.forgetBackups(err)
		return false, err
	case errors.Is(err, generation.ErrShared):
		if a.setProblem(ownerProblem, err.Error()) {
			a.o.Logger.Error(err.Error(), "cluster_id", a.o.Founding.ClusterID, "other_cluster_id", g.Cluster)
		}
		return false, nil
	}
	a.report(ctx, registryProblem, err)
	if err != nil {
		return false, a.o.Generation.Verify(ctx)
	}
	a.setProblem(ownerProblem, "")
	return g.Phase == generation.Sealed, nil
}

// forgetBackups withdraws the newest snapshot from the status and stops purges, until a poll finds it again.
func (a *Archiver) forgetBackups(cause error) {
	a.mu.Lock()
	a.newest, a.newestName = time.Time{}, ""
	a.mu.Unlock()
	a.inherited.Store(nil)
	a.o.Horizon.Observe(time.Time{}, time.Time{})
	if a.setProblem(ownerProblem, cause.Error()) {
		a.o.Logger.Error("the bucket is unavailable, so nothing is backed up", "bucket", a.o.URL, "error", cause)
	}
}

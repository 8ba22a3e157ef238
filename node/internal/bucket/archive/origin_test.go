package archive

import (
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
)

// A damaged partition of the origin is rebuilt from older snapshots and their log.
func TestNoPruneBeforeTheOriginHasBeenRead(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		for _, name := range []string{"older", "origin"} {
			r.check(r.node(0, r.bucket).Final(r.Context(), name, immediately))
			time.Sleep(time.Minute)
		}
		_, err := backup.Seal(r.Context(), r.bucket, testFounding.Name,
			backup.Sealed{Generation: 1, Cluster: testFounding.ClusterID, Snapshot: "origin"})
		r.check(err)
		r.interval = time.Hour
		r.replica.stuck.Store(true)
		a := r.node(0, r.bucket)
		a.o.Keep, a.o.Founding.ClusterID, a.o.Founding.Snapshot = 1, "fedcba9876543210", "origin"
		a.o.Founding.Generation = 2
		a.o.Generation.Founding, a.o.Generation.Memory = a.o.Founding, new(generation.Memory)
		a.scheduled = true // as after a first attempt that has failed
		kept := func() bool {
			complete, err := backup.IsComplete(r.Context(), r.bucket, "older")
			r.check(err)
			return complete
		}
		r.run(a)
		if r.polls(10); !kept() {
			r.Fatal("the older snapshot was pruned during the load")
		}
		r.replica.stuck.Store(false)
		if r.polls(10); kept() {
			r.Error("the older snapshot stays after the load")
		}
	})
}

func TestStatusShowsTheOriginOnlyWhileItIsTheNewestSnapshot(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		heir := func(origin string) *Archiver {
			a := r.node(0, r.bucket)
			a.o.Founding.ClusterID, a.o.Founding.Snapshot = "fedcba9876543210", origin
			a.catalog.Cluster, a.catalog.Origin = a.o.Founding.ClusterID, origin
			r.run(a)
			r.polls(2)
			return a
		}
		r.check(r.node(0, r.bucket).Final(r.Context(), "origin", immediately))
		if s := heir("missing").Status(); s.Inherited != nil {
			r.Errorf("a snapshot that is not in the bucket: %+v", s.Inherited)
		}
		a := heir("origin")
		if s := a.Status(); s.Newest != nil || s.Inherited == nil || s.Inherited.Snapshot != "origin" {
			r.Errorf("before the first snapshot: %+v", s)
		}
		r.check(a.Final(r.Context(), "own", immediately))
		r.polls(2)
		if s := a.Status(); s.Newest == nil || s.Inherited != nil {
			r.Errorf("after it: %+v", s)
		}
		r.check(r.bucket.Delete(r.Context(), "snapshots/own/MANIFEST"))
		r.polls(2)
		if s := a.Status(); s.Inherited != nil {
			r.Errorf("after its loss: %+v", s)
		}
	})
}

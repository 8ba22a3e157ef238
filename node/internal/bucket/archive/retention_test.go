package archive

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/mutant"
)

// story runs a test in a rig of one node, and returns its error.
func story(t *testing.T, test func(*rig) error) func() error {
	return func() (err error) {
		simulate(t, 1, func(r *rig) { err = test(r) })
		return err
	}
}

// backUp writes a log object of a cluster, and a minute later a snapshot.
func (r *rig) backUp(cluster, snapshot string) {
	ctx := r.Context()
	_, err := new(backup.LogBuilder).Put(ctx, r.bucket, cluster, "n1", time.Now(), backup.LogHeader{Partitions: 1})
	r.check(err)
	time.Sleep(time.Minute)
	_, err = backup.New(backup.Options{
		Bucket: r.bucket, Cluster: cluster, Node: "n1", Partitions: testPartitions, Leaves: Leaves,
		Source: Source{Replica: &r.replica}, Patience: Patience, Look: time.Second,
		Logger: slog.New(slog.DiscardHandler),
	}).Take(ctx, snapshot, immediately)
	r.check(err)
}

// pruneBesideProduction has a node that keeps one snapshot prune a prefix that it shares with another name.
func pruneBesideProduction(r *rig) error {
	ctx, own := r.Context(), testFounding.ClusterID
	_, err := register(ctx, r.bucket, testFounding, time.Now())
	r.check(err)
	_, err = backup.Found(ctx, r.bucket, backup.Founded{Name: "production", Generation: 1, Cluster: "other"})
	r.check(err)
	production := backup.Generation{Name: "production", Number: 1, Cluster: "other"}
	for i := range uint32(3) {
		for _, cluster := range []string{own, "other", "unregistered"} {
			r.backUp(cluster, fmt.Sprint(cluster, i))
		}
		r.check(production.Wake(ctx, r.bucket, i+1))
	}
	time.Sleep(8 * 24 * time.Hour)
	foreign := func() (keys []string) {
		for _, prefix := range []string{
			"snapshots/other", "log/other", "clusters/production", "snapshots/unregistered", "log/unregistered",
		} {
			keys = append(keys, r.objects(prefix)...)
		}
		return keys
	}
	before := foreign()
	a := r.node(0, r.bucket)
	a.o.Keep = 1
	a.prune(ctx)
	if after := foreign(); !slices.Equal(before, after) {
		return fmt.Errorf("other clusters have %d of their %d objects left", len(after), len(before))
	}
	if len(r.objects("snapshots/"+own+"1")) > 0 || len(r.objects("log/"+own)) > 0 {
		return errors.New("the node has not pruned its own cluster")
	}
	return nil
}

func TestNodePrunesOnlyItsOwnName(t *testing.T) {
	if err := story(t, pruneBesideProduction)(); err != nil {
		t.Error(err)
	}
}

func TestMutantPrunesOtherNames(t *testing.T) {
	mutant.Catch(t, "other clusters have", story(t, pruneBesideProduction), "archive.OwnName")
}

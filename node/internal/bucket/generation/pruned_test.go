package generation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
)

func TestNodesOfAPrunedGenerationDoNotServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
		open := func(context.Context) (*backup.Bucket, error) { return b, nil }
		registry := Registry{Bucket: open, Name: "kai"}
		founding := func(n uint32) ring.Founding {
			return ring.Founding{Name: "kai", Generation: n, ClusterID: fmt.Sprint("c", n), Partitions: 1}
		}
		for n := uint32(1); n <= 4; n++ {
			g, snapshot := backup.Generation{Name: "kai", Number: n, Cluster: founding(n).ClusterID}, fmt.Sprint("s", n)
			_, claimed := registry.Claim(ctx, founding(n))
			hibernated := errors.Join(g.Hibernate(ctx, b, 1, snapshot), g.TakeOver(ctx, b, 1))
			_, sealed := backup.Seal(ctx, b, "kai", backup.Sealed{
				Generation: n, Cluster: g.Cluster, Snapshot: snapshot, Hibernated: true,
			})
			if err := errors.Join(claimed, hibernated, sealed); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(8 * 24 * time.Hour)
		_, pruned := backup.Prune(ctx, b, backup.PruneOptions{Keep: 1, Grace: time.Hour})
		left, err := backup.Registrations(ctx, b)
		if err = errors.Join(pruned, err); err != nil || len(left) != 3 || left[1].Generation != 3 {
			t.Fatalf("generation 2 was not pruned: %+v, %v", left, err)
		}

		disk := Own{Bucket: open, Founding: founding(2), Memory: new(Memory)}
		if ended, err := disk.Ended(ctx); err != nil || !ended {
			t.Errorf("an old node does not learn that its generation has ended: %v", err)
		}
		if err := disk.Wake(ctx, 1); err != nil { // nothing is left to refuse the claim
			t.Fatal(err)
		}
		if s, err := disk.Current(ctx); err != nil || s.Phase != Sealed || !s.Superseded() {
			t.Errorf("an old disk finds %+v, %v", s, err)
		}
		rival := founding(2)
		rival.ClusterID = "delayed"
		for range 2 {
			if _, err := registry.Claim(ctx, rival); err == nil || !strings.Contains(err.Error(), "already ended") {
				t.Errorf("a delayed claim: %v", err)
			}
		}
	})
}

// A node of an earlier release that was away during the hibernation may have registered the generation again, and
// claimed the hibernation.
func TestGenerationWithoutASealDoesNotResumeAfterALaterOne(t *testing.T) {
	ctx, b := t.Context(), &backup.Bucket{Bucket: memblob.OpenBucket(nil)}
	open := func(context.Context) (*backup.Bucket, error) { return b, nil }
	registry := Registry{Bucket: open, Name: "kai"}
	old := ring.Founding{Name: "kai", Generation: 2, ClusterID: "old"}
	_, registered := registry.Claim(ctx, old)
	_, succeeded := registry.Claim(ctx, ring.Founding{Name: "kai", Generation: 9, ClusterID: "new"})
	claimed := backup.Generation{Name: "kai", Number: 2, Cluster: "old"}.Wake(ctx, b, 1)
	if err := errors.Join(registered, succeeded, claimed); err != nil {
		t.Fatal(err)
	}
	disk := Own{Bucket: open, Founding: old, Memory: new(Memory)}
	_, resuming := disk.Current(ctx)
	_, claiming := registry.Claim(ctx, old)
	for what, err := range map[string]error{"resume": resuming, "wake": disk.Wake(ctx, 2), "claim": claiming} {
		if err == nil || !strings.Contains(err.Error(), "already ended") {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestMismatchedRegistration(t *testing.T) {
	_, err := State{Registration: &backup.Founded{Cluster: "abc", Founding: []byte("{}")}}.Founding()
	if err == nil || strings.Contains(err.Error(), "%!") || !strings.Contains(err.Error(), "names cluster abc") {
		t.Error(err)
	}
}

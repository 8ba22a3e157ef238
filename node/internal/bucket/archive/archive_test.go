package archive

import (
	"context"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
)

func TestLostBucketDoesNotFillTheLog(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		a := r.node(0, r.bucket)
		a.o.Bucket = NewBucket(BucketOptions{URL: "file:///dev/null/bucket"}).Get
		r.run(a)
		r.polls(120)
		if n := a.Status().Failures; n < 100 || r.logged("\n") > 11 || r.logged("/dev/null/bucket") == 0 {
			r.Errorf("%d failures in %d lines", n, r.logged("\n"))
		}
	})
}

// The alert KaiBackupFails needs more than three failures an hour. The status shows the error between attempts.
func TestFailedPruneAlertsAndIsReported(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		r.check(r.bucket.WriteAll(r.Context(), "snapshots/old/MANIFEST", []byte("rubbish"), nil))
		a := r.start(0)
		time.Sleep(55 * time.Minute)
		if s := a.Status(); s.Failures != 6 || !strings.Contains(s.LastError, "snapshot old cannot be read") {
			r.Errorf("%+v", s)
		}
		r.delete("snapshots/")
		time.Sleep(pruneRetry)
		if why := a.Status().LastError; why != "" {
			r.Error(why)
		}
	})
}

func TestSnapshotsContinueAfterTheClockIsSetBack(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		r.check(r.node(0, r.bucket).Final(r.Context(), "from-the-future", immediately))
		r.interval = time.Hour
		a := r.node(0, r.bucket)
		a.o.Wall = func() time.Time { return time.Now().Add(-24 * time.Hour) }
		r.run(a)
		if r.polls(3); len(r.snapshots()) != 2 {
			r.Errorf("got %d snapshots, want a scheduled one too", len(r.snapshots()))
		}
	})
}

func TestEndAmidASnapshot(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		r.interval = time.Hour
		slow := *r.bucket
		slow.Up = backup.NewPace(1)
		a := r.run(r.node(0, &slow))
		_, err := backup.Seal(r.Context(), r.bucket, "kai",
			backup.Sealed{Generation: 1, Cluster: testFounding.ClusterID})
		r.check(err)
		if r.polls(1); !r.ended.Load() || len(a.running()) > 0 {
			r.Fatal("the node did not end")
		}
		time.Sleep(2 * time.Hour)
		if all := r.snapshots(); len(all) != 1 || all[0].Complete() || a.Status().Failures > 0 {
			r.Errorf("%+v, %+v", all, a.Status())
		}
	})
}

// Otherwise "kai backup seal --lost" would end a cluster that serves all but one partition.
func TestNodeAtAStuckSnapshotShowsThatItLives(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		r.interval = time.Hour
		r.replica.stuck.Store(true)
		r.start(0)
		r.announce(backup.Begin{Snapshot: "lost"})
		if r.polls(1); len(r.objects("snapshots/lost/parts/")) == 0 {
			r.Error("no sign of life")
		}
		r.check(backup.Abandon(r.Context(), r.bucket, "lost"))
		r.replica.stuck.Store(false)
		if r.polls(3); len(r.objects("snapshots/lost/")) > 0 {
			r.Error("the abandoned probe is back")
		}
	})
}

func TestKeyChangedAmidASnapshot(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		r.announce(backup.Begin{Snapshot: "begun", Key: Tag(keyOptions(2))})
		a := r.start(0)
		if r.polls(1); !strings.Contains(a.Status().LastError, "KAI_BACKUP_KEY") {
			r.Errorf("before the next snapshot: %+v", a.Status())
		}
		r.announce(backup.Begin{Snapshot: "next"})
		if r.polls(1); a.Status().LastError != "" {
			r.Errorf("after the next snapshot: %+v", a.Status())
		}
	})
}

func TestRemovedSnapshotIsNotBegunAgain(t *testing.T) {
	simulate(t, 2, func(r *rig) {
		r.interval = 24 * time.Hour
		r.gossip(1, false, r.bucket.Key.ID())
		a := r.start(0)
		r.polls(1)
		r.check(a.Final(r.Context(), "manual", immediately))
		_, err := backup.Prune(r.Context(), r.bucket, backup.PruneOptions{Keep: 1, Grace: time.Hour})
		r.check(err)
		r.start(1)
		r.polls(3)
		if all := r.snapshots(); len(all) != 1 || all[0].Snapshot != "manual" || a.Status().Failures > 0 {
			r.Errorf("%+v, %+v", all, a.Status())
		}
	})
}

func TestLostSnapshotIsReportedAndReplaced(t *testing.T) {
	for name, harm := range map[string]func(*rig, *backup.Manifest){
		"backups deleted":  func(r *rig, _ *backup.Manifest) { r.delete("packs/"); r.delete("snapshots/") },
		"packs deleted":    func(r *rig, _ *backup.Manifest) { r.delete("packs/") },
		"manifest deleted": func(r *rig, m *backup.Manifest) { r.delete("snapshots/" + m.Snapshot + "/") },
		"manifest damaged": func(r *rig, m *backup.Manifest) { r.corrupt("snapshots/" + m.Snapshot + "/MANIFEST") },
		"damage reported": func(r *rig, m *backup.Manifest) {
			r.corrupt("packs/")
			faults, err := backup.Verify(r.Context(), r.bucket, m, true, nil)
			r.check(err)
			r.check(backup.ReportDamage(r.Context(), r.bucket, faults))
		},
	} {
		for _, interval := range []time.Duration{0, time.Hour} {
			t.Run(name+"/"+interval.String(), func(t *testing.T) {
				simulate(t, 3, func(r *rig) {
					if r.interval = interval; interval == 0 {
						r.announce(backup.Begin{Snapshot: "manual"})
					}
					nodes := []*Archiver{r.start(0), r.start(1), r.start(2)}
					r.polls(3)
					r.replica.stuck.Store(true) // holds the replacement back
					harm(r, r.restorable())
					r.polls(auditPolls + 2)
					for _, a := range nodes {
						s := a.Status()
						if s.Newest != nil || s.LastError == "" || s.Failures == 0 || a.o.Horizon.PurgeAge() >= 0 {
							r.Errorf("after the loss: %+v, purge age %v", s, a.o.Horizon.PurgeAge())
						}
					}
					if n := r.logged(`level=ERROR msg="the newest snapshot`); n != len(nodes) {
						r.Errorf("logged %d times", n)
					}
					r.replica.stuck.Store(false)
					r.polls(4)
					if m := r.restorable(); !strings.HasSuffix(m.Snapshot, "-01234567-1") {
						r.Errorf("the newest snapshot is %s, not the first repair", m.Snapshot)
					}
					for _, a := range nodes {
						if s := a.Status(); s.Newest == nil || s.LastError != "" || a.o.Horizon.PurgeAge() < 0 {
							r.Errorf("after the repair: %+v", s)
						}
					}
					g, err := generation.Registry{Bucket: nodes[0].o.Bucket, Name: "kai"}.Ground(r.Context())
					if err != nil || g.Founded == nil || g.Founded.ClusterID != testFounding.ClusterID {
						r.Errorf("registration: %+v, %v", g, err)
					}
				})
			})
		}
	}
}

func TestDeadMemberHasNoTurn(t *testing.T) {
	simulate(t, 3, func(r *rig) {
		r.gossip(2, false, r.bucket.Key.ID())
		r.announce(backup.Begin{Snapshot: "manual"})
		a, b := r.start(0), r.start(1)
		r.polls(1)
		r.restorable()
		n := a.counters.partitions.Load() + b.counters.partitions.Load()
		if n != testPartitions || r.paced.Load() == 0 {
			r.Errorf("%d partitions uploaded, %d bytes paced", n, r.paced.Load())
		}
	})
}

func TestNodeWithTheWrongKey(t *testing.T) {
	simulate(t, 3, func(r *rig) {
		r.interval = time.Hour
		r.gossip(0, true, Tag(keyOptions(2)))
		wrong, peer := r.run(r.node(0, r.withKey(2))), r.start(1)
		r.start(2)
		r.polls(1)
		r.restorable()
		if why := peer.Status().LastError; !strings.Contains(why, "node0") {
			r.Errorf("a peer reports %q", why)
		}
		if why := wrong.Status().LastError; !strings.Contains(why, "KAI_BACKUP_KEY") {
			r.Errorf("the node reports %q", why)
		}
	})
}

func TestHorizonFollowsAuthenticSnapshotsAndPins(t *testing.T) {
	simulate(t, 1, func(r *rig) {
		a := r.start(0)
		expect := func(cut time.Time) {
			r.Helper()
			r.polls(2)
			if got, want := a.o.Horizon.PurgeAge(), time.Since(cut)+defaultMargin; got != want {
				r.Errorf("purge age %v, want %v", got, want)
			}
		}
		r.check(a.Final(r.Context(), "first", immediately))
		first := r.restorable()
		expect(first.Cut)
		r.check(r.node(0, &backup.Bucket{Bucket: r.bucket.Bucket}).Final(r.Context(), "forged", immediately))
		expect(first.Cut)
		if a.Final(r.Context(), "forged", immediately) == nil {
			r.Error("a forged manifest passes for a final snapshot")
		}
		release, err := backup.Pin(r.Context(), r.bucket, first, "restore")
		r.check(err)
		r.check(a.Final(r.Context(), "second", immediately))
		expect(first.Cut)
		release()
		expect(r.restorable().Cut)
	})
}

func TestFinal(t *testing.T) {
	simulate(t, 3, func(r *rig) {
		slow := *r.bucket
		slow.Up, slow.Down = backup.NewPace(1), backup.NewPace(1)
		a := r.run(r.node(0, &slow))
		a.Leave(r.Context())
		began := time.Now()
		r.check(a.Final(r.Context(), "final-1", immediately))
		r.corrupt("packs/")
		r.check(a.Final(r.Context(), "final-2", immediately))
		r.restorable()
		if time.Since(began) > time.Second || r.paced.Load() > 0 || len(r.objects("clusters/")) != 1 {
			r.Errorf("took %v, paced %d bytes, registered %v",
				time.Since(began), r.paced.Load(), r.objects("clusters/"))
		}

		r.replica.stuck.Store(true)
		ctx, cancel := context.WithTimeout(r.Context(), 4100*time.Millisecond)
		defer cancel()
		err := a.Final(ctx, "final-3", immediately)
		if err == nil || !strings.Contains(err.Error(), "15 of 16") || !strings.Contains(err.Error(), "no quorum") {
			r.Errorf("without a quorum: %v", err)
		}
	})
}

// The other two members are alive in gossip but silent, so the scheduled snapshot waits for minutes.
func TestUrgentSnapshotOvertakes(t *testing.T) {
	simulate(t, 3, func(r *rig) {
		r.interval = time.Hour
		a := r.start(0)
		r.polls(1)
		r.announce(backup.Begin{Snapshot: "urgent", Urgent: true})
		r.polls(4)
		if r.restorable(); r.snapshots()[0].Complete() {
			r.Error("the scheduled snapshot did not wait")
		}
		if a.Leave(r.Context()); len(a.running()) > 0 {
			r.Errorf("running after Leave: %v", a.running())
		}
	})
}

func TestPurgeAge(t *testing.T) {
	now := time.Now()
	minute, hour, none := now.Add(-time.Minute), now.Add(-time.Hour), time.Time{}
	for name, c := range map[string]struct {
		after          time.Duration
		newest, pinned time.Time
		want           time.Duration
	}{
		"disabled":          {0, hour, none, 0},
		"no snapshot":       {time.Minute, none, none, -1},
		"only a pin":        {time.Minute, none, hour, -1},
		"recent snapshot":   {time.Hour, minute, none, time.Hour},
		"old snapshot":      {time.Minute, hour, none, time.Hour + 11*time.Second},
		"older one pinned":  {time.Minute, minute, hour, time.Hour + 11*time.Second},
		"newest one pinned": {time.Minute, hour, hour, time.Hour + 11*time.Second},
	} {
		h := NewHorizon(HorizonOptions{PurgeAfter: c.after, Wall: func() time.Time { return now }})
		if h.Observe(c.newest, c.pinned); h.PurgeAge() != c.want {
			t.Errorf("%s: %v, want %v", name, h.PurgeAge(), c.want)
		}
	}
}

package archive

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"kai/backup"
)

// Each restart of a rolling rotation is followed by a complete snapshot in which every node takes part.
func TestRollingKeyRotation(t *testing.T) {
	const oldKey, newKey = 1, 2
	for name, steps := range map[string][][]byte{
		"new key first": {{newKey, oldKey}, {newKey}},
		"new key last":  {{oldKey, newKey}, {newKey, oldKey}, {newKey}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3, func(r *rig) {
				r.interval = time.Minute
				var nodes [3]*Archiver
				var stops [3]func()
				restart := func(i int, keys ...byte) {
					o := keyOptions(keys[0])
					for _, k := range keys[1:] {
						o.OtherKeys = append(o.OtherKeys, keyOptions(k).Key)
					}
					ring, err := o.keyRing()
					r.check(err)
					r.gossip(i, true, Tag(o))
					a := r.node(i, &backup.Bucket{Bucket: r.bucket.Bucket, Key: ring})
					a.o.Tag = Tag(o)
					ctx, cancel := context.WithCancel(r.Context())
					var running sync.WaitGroup
					running.Go(func() { _ = a.Run(ctx) })
					nodes[i], stops[i] = a, func() { cancel(); running.Wait() }
					r.Cleanup(stops[i])
					synctest.Wait()
				}
				for i := range nodes {
					restart(i, oldKey)
				}
				r.polls(4)
				ring, err := backup.NewKeyRing(keyOptions(newKey).Key, keyOptions(oldKey).Key)
				r.check(err)
				r.bucket = &backup.Bucket{Bucket: r.bucket.Bucket, Key: ring}
				for _, keys := range steps {
					for i := range nodes {
						stops[i]()
						restart(i, keys...)
						time.Sleep(r.interval)
						m := r.restorable()
						if time.Since(m.Cut) > r.interval || !r.bucket.Signed(m) {
							r.Fatalf("keys %v on node %d: the newest snapshot is %s", keys, i, m.Snapshot)
						}
						for k, a := range nodes {
							if s := a.Status(); s.LastError != "" || s.Failures > 0 || !a.Newest().Equal(m.Cut) {
								r.Fatalf("keys %v on node %d: node %d reports %+v", keys, i, k, s)
							}
						}
					}
					if got, want := r.restorable().Key, Tag(keyOptions(keys[0])); got != want {
						r.Fatalf("keys %v on all nodes: the snapshot has key %s instead of %s", keys, got, want)
					}
				}
				for _, s := range r.snapshots() {
					faults, err := backup.Verify(r.Context(), r.bucket, s.Manifest, true, nil)
					if err != nil || faults != nil {
						r.Errorf("snapshot %s with key %s: %v, %v", s.Snapshot, s.Key, faults, err)
					}
				}
			})
		})
	}
}

//go:build linux && (amd64 || arm64)

package trials

import (
	"bytes"
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"kai/node/console"
	"kai/node/internal/test/rig"
)

// A quorum hides a replica that lacks records, and a repair pass soon mends it. So the replicas are compared with each
// other all the time while partitions move or are repaired. The keys for that are witnesses: no client changes them,
// and every replica had them at the start.

// witnesses stores new keys, and returns those that all their replicas hold.
func (tr *trial) witnesses(t *turn) (keys []string) {
	if tr.flushInDoubt() || tr.plan.meets("interval-durability power-cut|fail-calls") { // a replica may lose them
		return nil
	}
	c := tr.newClient("the operator", t)
	defer c.disconnect()
	c.user, c.direct = "auditor", true
	prefix := fmt.Sprint("witness", tr.serial.Add(1))
	var sets []rig.Command
	for i := range 64 {
		sets = append(sets, rig.Command{Verb: "set", Key: trialKey(prefix, i), Value: c.newValue(200)})
	}
	if !c.acknowledged(sets...) {
		return nil
	}
	for _, q := range sets {
		seen, err := tr.inspect(q.Key)
		if err == nil && seen.Agreement == console.KeyAgreed && seen.Replicas[0].State == console.KeyPresent {
			keys = append(keys, q.Key)
		}
	}
	return keys
}

// inspect returns what each replica holds of a key. That repairs nothing.
func (tr *trial) inspect(key string) (seen console.KeyInspection, err error) {
	err = tr.anyRunning().CallAdmin("GET", "/api/keys/inspect?key="+url.QueryEscape(key), &seen)
	return seen, err
}

// compareReplicas reports the witnesses that a voting member lacks. It returns how many all members hold.
func (tr *trial) compareReplicas(ctx context.Context, keys []string) (complete int) {
	for _, key := range keys {
		if ctx.Err() != nil {
			break
		}
		seen, err := tr.inspect(key)
		if err != nil { // the node may be down
			continue
		}
		if seen.Agreement == console.KeyAgreed {
			complete++
		}
		for _, r := range seen.Replicas {
			if r.State == console.KeyAbsent && r.Role != console.ReplicaJoining && r.Detail == "" {
				tr.report(ruleReplicas, "", fmt.Sprintf("node %s votes in partition %d of epoch %d, but lacks %s",
					r.Node, seen.Partition, seen.Epoch, key))
			}
		}
	}
	return complete
}

// watchReplicas compares the replicas until stop is called, which does so once more.
func (tr *trial) watchReplicas(keys []string) (stop func()) {
	ctx, cancel := context.WithCancel(tr.T.Context())
	var watching sync.WaitGroup
	watching.Go(func() {
		for len(keys) > 0 && ctx.Err() == nil {
			tr.compareReplicas(ctx, keys)
			time.Sleep(500 * time.Millisecond)
		}
	})
	return func() {
		cancel()
		watching.Wait()
		tr.logf("all replicas hold %d of %d witnesses", tr.compareReplicas(tr.T.Context(), keys), len(keys))
	}
}

// witnessed returns an option that compares the replicas while it moves partitions.
func witnessed(move func(*trial, *turn)) func(*trial, *turn) {
	return func(tr *trial, t *turn) {
		defer tr.watchReplicas(tr.witnesses(t))()
		move(tr, t)
	}
}

// zeroRecords damages the block of a member's table that holds a witness, and compares the replicas during its repair.
func (tr *trial) zeroRecords(t *turn) {
	m := tr.expendable(t)
	keys := tr.witnesses(t)
	if t.void = len(keys) == 0; t.void {
		return
	}
	tr.stop(syscall.SIGTERM, m) // which puts its records into table files
	files, err := filepath.Glob(filepath.Join(m.Data, "table", "*.sst"))
	tr.must(err)
	t.void = !slices.ContainsFunc(files, func(name string) bool { return tr.zeroWitness(name, keys) })
	if !t.void {
		tr.damaged = m
		m.faulty.Store(true)
	}
	tr.start(m)
	defer tr.watchReplicas(keys)()
	tr.await(func() error {
		if complete := tr.compareReplicas(tr.T.Context(), keys); complete < len(keys) {
			return fmt.Errorf("all replicas hold only %d of %d witnesses", complete, len(keys))
		}
		return nil
	})
	tr.settle()
}

// zeroWitness zeroes the name of a witness in a file, and reports whether that has one. It takes the median, because
// a block at either end may hold the node's own state, whose loss calls for a replacement instead of a repair.
func (tr *trial) zeroWitness(name string, keys []string) bool {
	content, err := os.ReadFile(name)
	tr.must(err)
	var offsets []int
	for _, key := range keys {
		if at := bytes.Index(content, []byte(key)); at >= 0 {
			offsets = append(offsets, at)
		}
	}
	if len(offsets) == 0 {
		return false
	}
	slices.Sort(offsets)
	at := offsets[len(offsets)/2]
	tr.must(rig.Overwrite(name, at, make([]byte, len("witness"))))
	tr.logf("%s is zeroed at offset %d", filepath.Base(name), at)
	return true
}

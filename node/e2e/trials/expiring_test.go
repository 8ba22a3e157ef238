//go:build linux && (amd64 || arm64)

package trials

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"kai/node/internal/test/rig"
)

// expiring is a steady stream of new sessions, which all expire or are deleted within seconds. Some have had a long
// life at first, so a replica that brings an earlier state back gives a wrong answer until the end of the trial.
func (tr *trial) expiring(t *turn) {
	const depth, ttl = 20, 3
	tr.inParallel("the expiring stream", t, 1, func(c *trialClient, _ int) {
		var lasting []string
		for created := 0; c.next(100 * time.Millisecond); {
			var batch []rig.Command
			for _, key := range lasting {
				batch = append(batch, oneOf(c.turn, rig.Command{Verb: "delete", Key: key},
					rig.Command{Verb: "set", Key: key, TTL: ttl, Value: c.newValue(600)}))
			}
			lasting = nil
			for range depth {
				created++
				q := rig.Command{Verb: "set", Key: trialKey("stream", created), TTL: ttl}
				if q.Value = c.newValue(200 + c.IntN(7800)); c.chance(.1) {
					q.TTL, lasting = 3600, append(lasting, q.Key)
				}
				if batch = append(batch, q); q.TTL == ttl && c.chance(.1) { // the judge knows one ttl for a key
					batch = append(batch, rig.Command{Verb: "touch", Key: q.Key, TTL: ttl})
				}
			}
			batch = append(batch, rig.Command{Verb: "get", Key: trialKey("stream", 1+c.IntN(created))})
			for i, r := range c.run(batch...) {
				if r.Word == "STORED" {
					tr.streamed.Add(int64(len(batch[i].Value)))
				}
			}
		}
	})
}

// levelOff requires that the blob files stop growing while that stream goes on. Space is freed in bursts, so it
// compares the least space in each of two successive minutes.
func (tr *trial) levelOff(*turn) {
	const window, limit, snapshotEvery = 60, 300, 20 // in samples, one a second
	defer tr.calm()()
	tr.settle()
	var held, streamed []int64
	for len(held) < limit {
		if time.Sleep(time.Second); tr.plan.has("bucket") && len(held)%snapshotEvery == 0 {
			tr.kai("backup create", "--wait", "1m") // purging waits for it; the rule notices if all fail
		}
		held, streamed = append(held, tr.blobBytes()), append(streamed, tr.streamed.Load())
		n := len(held)
		if n < 2*window {
			continue
		}
		grown := slices.Min(held[n-window:]) - slices.Min(held[n-2*window:n-window])
		if stored := streamed[n-1] - streamed[n-1-window]; grown < stored/3 {
			tr.logf("after %d s, blob files have grown by %d kB for %d kB of sessions", n, grown/1e3, stored/1e3)
			return
		}
	}
	tr.report(ruleSpace, "", "the blob files still grow after five minutes; kai doctor says:\n"+tr.kai("doctor").stdout)
}

// blobBytes returns the size of all nodes' blob files, divided by the number of replicas.
func (tr *trial) blobBytes() (total int64) {
	members := tr.present()
	for _, m := range members {
		_ = filepath.WalkDir(m.Data, func(path string, e fs.DirEntry, err error) error { // files vanish meanwhile
			if err != nil || !strings.HasSuffix(path, ".blob") {
				return nil
			}
			if info, err := e.Info(); err == nil {
				total += info.Size()
			}
			return nil
		})
	}
	replicas := 3
	if quorum := tr.plan.value("quorum"); quorum != "" {
		replicas = int(quorum[0] - '0')
	}
	return total / int64(min(replicas, len(members)))
}

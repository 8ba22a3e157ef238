package sim

import (
	"context"
	"testing"
	"time"

	"kai/backup"
	"kai/node/console"
)

// playSeal seals two of three nodes; the third was away and stays open. One sealed node restarts after the snapshot,
// and the other is asked to reopen once that is recorded as the seal. No later write may be acknowledged.
func playSeal(seed uint64) error {
	var writes ledger
	cfg := stoppingConfig(seed, 3)
	bucket := newFinals(&cfg)
	c := NewCluster(cfg)
	defer c.end()
	for _, n := range c.nodes {
		go writes.write(n.current())
	}
	request := func(i int, state console.SealState) error {
		_, err := c.nodes[i].current().Seal.Seal(context.Background(), c.founding.ClusterID, state)
		return err
	}
	for _, state := range []console.SealState{console.SealQuiet, console.SealSet} {
		time.Sleep(cfg.Timeout)
		must(request(0, state))
		must(request(1, state))
	}
	time.Sleep(cfg.Timeout)
	must(c.nodes[0].current().Archiver.Final(context.Background(), "sealed", atOnce))
	c.crash(0) // before the bucket has the seal, so that only its disk can tell the node
	c.start(0)
	go writes.write(c.nodes[0].current())
	time.Sleep(time.Second)
	_, err := backup.Seal(context.Background(), bucket.Bucket, clusterName,
		backup.Sealed{Generation: 1, Cluster: c.founding.ClusterID, Snapshot: "sealed"})
	must(err)

	_ = request(1, console.SealOpen) // judged by its effect
	time.Sleep(2 * time.Second)
	return bucket.holds(c, &writes)
}

func TestSealedSnapshotHoldsEveryWrite(t *testing.T) { check(t, "intact", playSeal) }

func TestSealMutants(t *testing.T) {
	catch(t, "forgotten seal", writeLost, playSeal, "seal.Restore")
	catch(t, "open replica", writeLost, playSeal, "seal.Replica")
	catch(t, "late undo", writeLost, playSeal, "seal.AskBucket")
}

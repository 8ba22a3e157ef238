package sim

import (
	"fmt"
	"testing"
	"time"

	"kai/node/record"
)

// playBlobs overwrites large values until blob files are written and collected, with power failures of the whole
// cluster in between. The length of a value identifies its write.
func playBlobs(seed uint64) (err error) {
	const keys, smallest = 60, 400
	cfg := stoppingConfig(seed, 3)
	cfg.Moving, cfg.ReplaceAfter, cfg.RealStore, cfg.Faults = false, 0, true, Faults{}
	c := NewCluster(cfg)
	defer c.end()
	defer func() { // a store that cannot open, or a key that cannot be read
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v", cause)
		}
	}()
	losePower := func() {
		for i := range c.nodes {
			c.crash(i)
		}
		for i := range c.nodes {
			c.start(i)
		}
		time.Sleep(time.Second)
	}
	r, acked := rng{seed: seed}, map[string]int{}
	for size := smallest; size < smallest+400; size++ {
		if size%200 == 0 {
			losePower()
		}
		key := fmt.Sprint("key", r.intn(keys))
		s := c.nodes[0].current().session()
		var result [1]record.Result
		s.Execute([]record.Op{{Kind: record.Set, Key: []byte(key), Value: make([]byte, size)}}, result[:])
		if s.Close(); result[0].Status == record.Stored {
			acked[key] = size
		}
	}
	losePower()
	if len(acked) < keys/2 {
		return fmt.Errorf("only %d keys were written", len(acked))
	}
	for key, size := range acked {
		if have := valueSize(c.nodes[1].current(), key); have < size {
			return fmt.Errorf("%s has %d bytes, but %d were acknowledged", key, have, size)
		}
	}
	return nil
}

func TestBlobsSurvivePowerLoss(t *testing.T) { check(t, "all rules", playBlobs) }

func TestBlobMutants(t *testing.T) {
	catch(t, "unsynced blob files", "cannot read key", playBlobs, "store.SyncBlobs")
}

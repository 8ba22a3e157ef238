package sim

import (
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/record"
)

// staticCluster has a lossy network and little background work, so that long waits are cheap.
func staticCluster(seed uint64) *Cluster {
	cfg := stoppingConfig(seed, 3)
	cfg.Moving, cfg.ReplaceAfter, cfg.FlushTick = false, 0, time.Second
	return NewCluster(cfg)
}

// valueSize returns the length of a key's value, or -1 if it is absent.
func valueSize(inc *incarnation, key string) int {
	s := inc.session()
	defer s.Close()
	var result [1]record.Result
	for range 10 {
		switch s.Execute([]record.Op{{Kind: record.Get, Key: []byte(key)}}, result[:]); result[0].Status {
		case record.Found:
			return len(result[0].Value)
		case record.NotFound:
			return -1
		}
	}
	panic("cannot read " + key)
}

// playReplacedFlush postpones one node's delayed flush_all through another node.
func playReplacedFlush(seed uint64) error {
	c := staticCluster(seed)
	defer c.end()
	var writes ledger
	first, second, client := c.nodes[0].current(), c.nodes[1].current(), c.nodes[2].current()
	must(first.Keys.FlushAll(first.ctx, time.Minute))
	must(second.Keys.FlushAll(second.ctx, 10*time.Minute))
	for k := range 20 {
		writes.put(client, fmt.Sprint("key", k), 1)
	}
	time.Sleep(8 * time.Minute)
	if err := writes.check(func(key string) bool { return valueSize(client, key) == 1 }); err != nil {
		return err
	}
	time.Sleep(8 * time.Minute)
	for _, key := range writes.keys {
		if valueSize(client, key) >= 0 {
			return fmt.Errorf("the later flush_all did not delete %s", key)
		}
	}
	return nil
}

// playRestoreMissing restores keys while clients write every second one. The snapshot is from another cluster, and
// its records are newer than any in this one.
func playRestoreMissing(seed uint64) error {
	const keys = 40
	c := staticCluster(seed)
	defer c.end()
	var writes ledger
	var clients sync.WaitGroup
	r := rng{seed: seed}
	for k := 0; k < keys; k += 2 {
		wait := r.between(0, 40*time.Millisecond)
		clients.Go(func() {
			time.Sleep(wait)
			writes.put(c.nodes[k%c.Nodes].current(), fmt.Sprint("key", k), 1)
		})
	}
	time.Sleep(20 * time.Millisecond)
	saved, sent := record.Record{Kind: record.Value, Version: 1<<64 - 2, Value: []byte("saved")}, 0
	next := func() (key, enc []byte, err error) {
		if sent == keys {
			return nil, nil, io.EOF
		}
		key, sent = fmt.Append(nil, "key", sent), sent+1
		return key, record.Append(nil, key, &saved), nil
	}
	inc := c.nodes[0].current()
	_, err := inc.Restorer().Restore(inc.ctx, console.RestoreOptions{Mode: console.RestoreMissing}, next)
	must(err)
	clients.Wait()
	for k := 1; k < keys; k += 2 {
		if key := fmt.Sprint("key", k); valueSize(inc, key) != len(saved.Value) {
			return fmt.Errorf("%s was not restored", key)
		}
	}
	return writes.check(func(key string) bool { return valueSize(inc, key) == 1 })
}

var keyspaceTales = tales{
	"replaced flush_all": {playReplacedFlush, "keyspace.LatestFlush", writeLost},
	"restore missing":    {playRestoreMissing, "keyspace.KeepLive", writeLost},
}

func TestKeyspaceRules(t *testing.T)   { keyspaceTales.check(t, check) }
func TestKeyspaceMutants(t *testing.T) { keyspaceTales.catch(t) }

package fleet

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/cli/backupctl"
	"kai/node/record"
)

// The clients do not know the cold keys, so only the story writes them.
const coldKeys, coldBytes = 400, 1000

var errMisread = errors.New("a snapshot reads differently from what its cluster holds")

func (e *episode) writeColdKeys() error {
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	c.connect(e.all()[0])
	value := make([]byte, coldBytes)
	for i := range coldKeys {
		_, _ = rand.Read(value)
		if reply, err := c.ask(fmt.Sprintf("set cold%d 0 0 %d\r\n%s", i, len(value), value)); reply != "STORED" {
			return fmt.Errorf("a cold key was not stored: %q, %v", reply, err)
		}
	}
	return nil
}

// checkFirstSnapshot compares the newest generation's first snapshot with a node's records of the same timestamps.
func (e *episode) checkFirstSnapshot() error {
	b, node := e.refereeBucket.bucket, e.all()[0].running()
	var m *backup.Manifest
	err := e.await("the generation has a snapshot", func() string {
		if m, _ = (backupctl.Controller{Bucket: b}).Find(e.ctx, ""); m == nil ||
			m.Cluster != node.Data().Founding.ClusterID {
			return "it has none"
		}
		return ""
	})
	held := map[string][]byte{}
	for p := range ring.Partition(e.Partitions) {
		err = errors.Join(err, node.store.Scan(p, nil, func(key, enc []byte) error {
			held[string(key)] = bytes.Clone(enc)
			return nil
		}))
	}
	if err != nil {
		return err
	}
	cold := 0
	compare := func(_ context.Context, _ int, items []backup.Item) error {
		for _, it := range items {
			enc := held[string(it.Key)]
			if record.PeekBallot(enc).Stamp != record.PeekBallot(it.Value).Stamp {
				continue // it was written since
			}
			if !bytes.Equal(enc, it.Value) {
				return fmt.Errorf("%w: %.16q", errMisread, it.Key)
			}
			if bytes.HasPrefix(it.Key, []byte("cold")) {
				cold++
			}
		}
		return nil
	}
	_, err = backup.Restore(e.ctx, b, m, func(int) bool { return true }, false, compare)
	if err == nil && cold < coldKeys {
		err = fmt.Errorf("snapshot %s has %d of %d cold keys", m.Snapshot, cold, coldKeys)
	}
	return err
}

// cycleWithOneCopy scales to zero and back twice. While no node runs, it prunes all but the last snapshot.
func (e *episode) cycleWithOneCopy() error {
	if err := e.writeColdKeys(); err != nil {
		return err
	}
	for range 2 {
		e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
		if _, stored, _ := e.bucket.Usage(); stored > coldKeys*coldBytes*3/2 {
			return fmt.Errorf("the bucket holds %d bytes for %d of cold keys", stored, coldKeys*coldBytes)
		}
		for range 2 {
			e.sleep(2 * time.Second)
			prune := backup.PruneOptions{Keep: 1, Grace: time.Second}
			if _, err := backup.Prune(e.ctx, e.refereeBucket.bucket, prune); err != nil {
				return err
			}
		}
		if err := e.awaitReady(e.launch(3, time.Second)...); err != nil {
			return err
		}
		if err := e.checkFirstSnapshot(); err != nil {
			return err
		}
	}
	return nil
}

func withoutLog(p *Plan) { p.BackupContinuous = 0 }

func reuseAfterAMove(e *episode) error {
	e.all()[0].terminate(e.ample())
	e.launch(1, 0)
	return inOrder(e.awaitHealthy, e.cycleWithOneCopy)
}

func reuseWithAPendingFlush(e *episode) error {
	e.flushThrough(e.all()[0], 24*time.Hour)
	e.flushing.Store(false)
	e.flushThrough(e.all()[0], 48*time.Hour) // the load resets the register's sequence number to 1
	return e.cycleWithOneCopy()
}

func TestResumesReusePacks(t *testing.T) {
	t.Run("after a move", func(t *testing.T) { tell(t, withoutLog, reuseAfterAMove) })
	t.Run("with a pending flush", func(t *testing.T) { tell(t, withoutLog, reuseWithAPendingFlush) })
}

func TestInheritanceMutants(t *testing.T) {
	run := func(name string, story func(*episode) error) {
		t.Run(name, func(t *testing.T) { catch(t, errMisread.Error(), withoutLog, story, name) })
	}
	run("archive.MarkInherited", reuseAfterAMove)
	run("archive.CompareFlushed", reuseWithAPendingFlush)
}

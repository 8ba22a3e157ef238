package backupctl

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"kai/backup"
	"kai/node/record"
)

// Export calls yield with each record of a snapshot or tail (by default the newest) that has the prefix and has not
// expired by now. It needs no cluster, and returns the snapshot's name.
func (c Controller) Export(
	ctx context.Context, snapshot, prefix string, yield func(key []byte, r *record.Record) error,
) (string, error) {
	m, err := c.findState(ctx, snapshot)
	if err != nil {
		return "", err
	}
	unpin, err := c.pin(ctx, m.Manifest, "export", false)
	if err != nil {
		return "", err
	}
	defer unpin()
	if m.tail != nil {
		c.Progress.Notef("including the log from snapshot %s up to the hibernation", m.Snapshot)
	}
	now := uint32(time.Now().Unix())
	_, err = c.scan(ctx, "exporting", m, allPartitions, false, func(it backup.Item) error {
		if !bytes.HasPrefix(it.Key, []byte(prefix)) {
			return nil
		}
		var r record.Record
		if err := record.Decode(it.Key, it.Value, &r); err != nil {
			return fmt.Errorf("key %q: %w", it.Key, err)
		}
		if !r.Live(now) {
			return nil
		}
		return yield(it.Key, &r)
	})
	return m.Snapshot, err
}

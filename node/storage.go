package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"kai/node/internal/data/upgrade"
	"kai/node/internal/host/config"
	"kai/node/internal/host/datadir"
	"kai/node/internal/host/limits"
	"kai/node/record"
	"kai/node/replica"
	"kai/node/store"
)

// The replica finds these by type assertion.
var _ interface {
	replica.Scanner
	replica.HeadScanner
	replica.Purger
} = (*store.Store)(nil)

func (n *node) openStore() (err error) {
	n.planMemory()
	cfg := n.cfg
	if err := os.MkdirAll(cfg.DataDir, 0o750); err != nil {
		return fmt.Errorf("data directory: %w; set KAI_DATA_DIR to a writable directory", err)
	}
	// Without a boot ID (outside Linux), every unclean stop counts as a power failure.
	bootID, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	overlay, headroom, queue := n.budget.Store()
	n.store, err = store.Open(store.Options{
		Dir: cfg.DataDir, Logger: n.log, Interval: cfg.Durability == DurabilityInterval,
		BootID: strings.TrimSpace(string(bootID)), CacheBytes: n.budget.Cache, TableMemoryBytes: n.budget.Table,
		OverlayBytes: overlay, HeadroomBytes: headroom, QueueBytes: queue,
		// A replica must hold what any node accepts, whatever its own KAI_MAX_VALUE_BYTES is.
		MaxRecordBytes: config.ValueLimit + record.Overhead,
		SegmentBytes:   max(16<<20, 2*(int64(cfg.MaxValueBytes)+record.Overhead)),
		MarkAfter:      100 * time.Millisecond,
		BatchBegin:     func() { n.peers.Hold() },
		Blobs:          n.upgrade.Reached(upgrade.V2),
		BatchEnd:       n.endBatch,
		Alone:          func() bool { return n.mesh.Len() == 0 },
	})
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w; KAI_DATA_DIR and its contents must belong to the node's user (ID %d)", err, os.Geteuid())
	}
	if err == nil {
		n.disk = datadir.NewDisk(cfg.DataDir, n.store)
	}
	return err
}

// closeUnusedStore records a clean stop for a node that never started. Otherwise, with KAI_DURABILITY=interval, the
// node would lose its vote at the machine's next boot.
func (n *node) closeUnusedStore() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return errors.Join(n.store.Run(ctx), n.store.Close())
}

// runStore runs the store. If the disk fails, the node loses its vote but keeps forwarding and reporting.
func (n *node) runStore(ctx context.Context) error {
	result := make(chan error, 1)
	go func() { result <- n.store.Run(ctx) }()
	select {
	case <-ctx.Done():
	case <-n.store.Failed(): // Run itself returns only when all pending I/O has completed
		if limits.OutOfFiles(n.store.Failure()) {
			return <-result // the disk is sound, so the node exits and is restarted on it
		}
		n.log.Error("the disk failed and this node no longer votes; repair the disk, then restart the node",
			"error", n.store.Failure())
		if d := n.data.Load(); d != nil {
			d.replica.SetVoting(false)
		}
		n.membership.SetDraining(true) // other nodes take over its partitions
		<-ctx.Done()
	}
	return <-result
}

func (n *node) dataBytes() int64 { return n.disk.Usage().Data }

// notWritten reports whether a store error guarantees that nothing was written.
func notWritten(err error) bool {
	return errors.Is(err, store.ErrBusy) || errors.Is(err, store.ErrFull) ||
		errors.Is(err, store.ErrTooLarge) || errors.Is(err, store.ErrClosed)
}

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"kai/node/durable"
	"kai/node/internal/base/limits"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/host/datadir"
	"kai/node/store"
)

// planMemory divides the node's memory. From here on n.cfg has the limit and the cache size that are in effect.
func (n *node) planMemory() {
	cache := int64(limits.DeriveCache)
	if n.cfg.CacheIsSet() {
		cache = int64(n.cfg.CacheBytes)
	}
	n.budget = limits.NewBudget(int64(n.cfg.MemoryLimit), cache)
	n.budget.Apply(n.log)
	n.cfg = n.cfg.WithMemory(Bytes(n.budget.Limit), Bytes(n.budget.Cache))
}

func (n *node) openStore() (err error) {
	n.planMemory()
	cfg := n.cfg
	if err := durable.MkdirAll(cfg.DataDir, 0o750); err != nil {
		return fmt.Errorf("data directory: %w; set KAI_DATA_DIR to a writable directory", err)
	}
	// Without a boot ID (outside Linux), every unclean stop counts as a power failure.
	bootID, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	o := n.StoreOptions(cfg, n.budget)
	o.Dir, o.BootID, o.Logger = cfg.DataDir, strings.TrimSpace(string(bootID)), n.log
	n.store, err = store.Open(o)
	if err == nil {
		n.disk = datadir.NewDisk(cfg.DataDir, n.store)
	}
	return n.adviseChown(err)
}

// adviseChown replaces the advice in an error about a data file that the node may not open. It goes by the text,
// because Badger does not wrap all of its errors.
func (n *node) adviseChown(err error) error {
	if err == nil {
		return nil
	}
	what, _, denied := strings.Cut(err.Error(), fs.ErrPermission.Error())
	if !denied || !strings.Contains(what, filepath.Clean(n.cfg.DataDir)) {
		return err
	}
	return fmt.Errorf("%s%w; KAI_DATA_DIR and its contents must belong to the node's user and be writable: "+
		"run chown -R %d:%d on %q", what, fs.ErrPermission, os.Geteuid(), os.Getegid(), n.cfg.DataDir)
}

// closeUnusedStore records a clean stop for a node that never started. Otherwise, with KAI_DURABILITY=interval, the
// node would lose its vote at the machine's next boot.
func (n *node) closeUnusedStore() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return errors.Join(n.store.Run(ctx), n.store.Close())
}

func (n *node) freeSetAside(needed func() bool) {
	datadir.FreeSetAside(n.cfg.DataDir, n.disk.Usage().Room, needed, n.log)
}

func (n *node) scratch() (bootstrap.Scratch, error) { return datadir.Scratch(n.cfg.DataDir) }

// discard empties the directory of a stopped node that has abandoned a resume, so that it can start again.
func (n *node) discard(cause error) error {
	n.log.Warn("starting again as an empty node; nothing is lost", "reason", cause)
	return cmp.Or(datadir.Discard(n.cfg.DataDir), ErrSuperseded)
}

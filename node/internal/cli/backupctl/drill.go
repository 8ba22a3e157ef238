package backupctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/cli/datactl"
	"kai/node/record"
)

// scratchStartTimeout bounds the start of a drill's node.
const scratchStartTimeout = 30 * time.Second

// Endpoints are the addresses of a running node, and its credentials.
type Endpoints struct {
	Clients datactl.Server
	Admin   console.Client
}

// DrillOptions are the options of Drill.
type DrillOptions struct {
	// Snapshot defaults to the newest, with the log that follows it.
	Snapshot string
	// Dir is the parent of the temporary data directory. The default is the system's temporary directory.
	Dir string
	// RunNode runs a node with the given settings until ctx ends, and calls ready once when it serves.
	RunNode func(ctx context.Context, environ map[string]string, ready func(Endpoints)) error
}

// DrillResult is the result of Drill.
type DrillResult struct {
	Snapshot string    `json:"snapshot"`
	Cut      time.Time `json:"cut"`
	RecordCounts
	Fetched        int64   `json:"fetched"` // bytes read for the restore
	Bytes          int64   `json:"bytes"`
	RestoreSeconds float64 `json:"restore_seconds"`
	CompareSeconds float64 `json:"compare_seconds"`
	Comparison
	// Log is set if the drill included continuous backup.
	Log *PointInfo `json:"log,omitempty"`
}

// Drill restores a snapshot into a temporary node, and compares what a client reads there with the bucket.
// Differences are a result, not an error.
func (c Controller) Drill(ctx context.Context, opts DrillOptions) (DrillResult, error) {
	m, err := c.findLatest(ctx, opts.Snapshot)
	if gap := m.Manifest != nil; err != nil && (gap || backup.IsDamage(err)) {
		return DrillResult{}, err
	} else if err != nil {
		return DrillResult{}, notStarted{err}
	}
	unpin, err := c.pin(ctx, m.Manifest, "drill", false)
	if err != nil {
		return DrillResult{}, notStarted{err}
	}
	defer unpin()
	var result DrillResult
	started := false
	err = withScratchNode(ctx, opts, func(node Endpoints) (err error) {
		started = true
		result, err = c.restoreAndCompare(ctx, m, node)
		return err
	})
	switch {
	case err == nil:
		return result, nil
	case !started || lacksKey(err):
		return result, notStarted{fmt.Errorf("cannot start the drill of snapshot %s: %w", m.Snapshot, err)}
	}
	return result, fmt.Errorf("drill of snapshot %s failed: %w", m.Snapshot, err)
}

// notStarted is the error of a drill that has tested no backup.
type notStarted struct{ error }

func (e notStarted) Unwrap() error { return e.error }

// withScratchNode calls use with an empty node that accepts any record, and then removes the node.
func withScratchNode(ctx context.Context, opts DrillOptions, use func(Endpoints) error) (err error) {
	dir, err := os.MkdirTemp(opts.Dir, "kai-drill-")
	if err != nil {
		return fmt.Errorf("%w: choose a writable directory with --dir", err)
	}
	environ := map[string]string{
		"KAI_DATA_DIR": dir, "KAI_CLUSTER": "drill", "KAI_QUORUM": "1:1:1", "KAI_PARTITIONS": "64",
		"KAI_DURABILITY": "interval", "KAI_EXPIRATION": "true", "KAI_MAX_VALUE_BYTES": "64MiB",
		"KAI_CACHE_BYTES": "64MiB", "KAI_DRAIN_TIMEOUT": "0s",
	}
	ctx, stop := context.WithCancel(ctx)
	ready, stopped := make(chan Endpoints, 1), make(chan struct{})
	var runErr error
	go func() {
		defer close(stopped)
		runErr = opts.RunNode(ctx, environ, func(e Endpoints) { ready <- e })
	}()
	select {
	case node := <-ready:
		err = use(node)
	case <-stopped:
		err = errors.New("the temporary node stopped before it was ready")
	case <-time.After(scratchStartTimeout):
		err = fmt.Errorf("the temporary node is not ready after %s", scratchStartTimeout)
	}
	stop()
	<-stopped
	return errors.Join(err, runErr, os.RemoveAll(dir))
}

func (c Controller) restoreAndCompare(ctx context.Context, m contents, node Endpoints) (DrillResult, error) {
	// The cluster's credentials are not the temporary node's.
	c.Admin, c.Client = node.Admin.Addr, ClientsLike(node.Admin)
	plan := &RestorePlan{contents: m}
	plan.opts.Mode = console.RestoreMerge
	began := time.Now()
	restored, err := c.transfer(ctx, plan)
	if err != nil {
		return DrillResult{}, err
	}
	result := DrillResult{
		Snapshot: m.Snapshot, Cut: m.Cut, RecordCounts: restored.RecordCounts,
		Fetched: restored.Fetched, Log: restored.Log,
		Bytes: restored.bytes, RestoreSeconds: time.Since(began).Seconds(),
	}
	began = time.Now()
	reader, err := node.Clients.Reader(ctx)
	if err != nil {
		return result, err
	}
	defer reader.Close()
	compare := comparer{node: reader, pending: map[string]record.Record{}}
	add := func(item backup.Item) error { return compare.add(ctx, item) }
	if _, err = c.scan(ctx, "comparing", m, allPartitions, false, add); err == nil {
		err = compare.flush(ctx)
	}
	result.Comparison, result.CompareSeconds = compare.result, time.Since(began).Seconds()
	return result, err
}

package backupctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"kai/backup"
	"kai/node/console"
	"kai/node/internal/bucket/archive"
)

// RecordCounts accounts for the selected records. After a successful restore, Records = Restored + Newer + Expired.
type RecordCounts struct {
	Records int64 `json:"records"`
	console.Restoration
	// Expired and Tombstones are the two parts of Dead.
	Expired    int64 `json:"expired"`
	Tombstones int64 `json:"tombstones"`
}

// RestoreResult is what Restore did, or would do in a dry run.
type RestoreResult struct {
	Snapshot string `json:"snapshot"`
	RecordCounts
	DryRun     bool     `json:"dry_run"`
	Partitions int      `json:"partitions"` // read in full
	Fetched    int64    `json:"fetched"`    // bytes
	Faults     []string `json:"faults"`
	// Log is set for a restore to a time or to a hibernation.
	Log *PointInfo `json:"log,omitempty"`

	bytes int64 // of the keys and records that were read
}

// Restore carries out a plan. After an error the result says how far it got.
func (c Controller) Restore(ctx context.Context, plan *RestorePlan) (RestoreResult, error) {
	ctx, stop := c.watchNode(ctx)
	defer stop()
	result, err := c.transfer(ctx, plan)
	switch {
	case err != nil:
		return result, withRestoreHint(cmp.Or(context.Cause(ctx), err))
	case plan.point != nil && (len(result.Faults) > 0 || plan.point.Gap != nil):
		return result, errors.New("parts of the snapshot or the log cannot be read: their keys are missing or outdated")
	case len(result.Faults) > 0:
		return result, fmt.Errorf("%d of %d partitions cannot be read in full: an earlier snapshot may hold their "+
			"keys (--partition with --older)", len(result.Faults), len(result.Faults)+result.Partitions)
	case result.Records+result.Tombstones == 0:
		return result, c.noMatch(plan)
	}
	return result, nil
}

func withRestoreHint(err error) error {
	if backup.IsDamage(err) && !errors.As(err, new(damagedTail)) {
		return fmt.Errorf("%w; rerun with --partial to skip damaged partitions", err)
	}
	return err
}

// noMatch reports an empty selection. A literal prefix without keys is no error: jobs restore prefixes that may be
// empty, and rely on the exit code.
func (c Controller) noMatch(p *RestorePlan) error {
	hint := ""
	if looksLikePattern(cmp.Or(p.opts.Key, p.opts.Prefix)) {
		hint = ": --key and --prefix are literal text, not patterns (--prefix user: selects user:17)"
	}
	where := "snapshot " + p.Snapshot
	if p.point != nil {
		where = "the backup at that time"
	}
	if p.opts.Partition != nil {
		where = fmt.Sprintf("partition %d of %s", *p.opts.Partition, where)
	}
	switch {
	case p.opts.Key != "":
		return fmt.Errorf("%s has no key %q%s", where, p.opts.Key, hint)
	case hint != "":
		return fmt.Errorf("%s has no key that starts with %q%s", where, p.opts.Prefix, hint)
	case p.opts.Prefix != "":
		c.Progress.Notef("warning: %s has no key that starts with %q (--prefix is literal text)", where, p.opts.Prefix)
	}
	return nil
}

// looksLikePattern recognizes a glob, a regular expression or an SQL pattern. It ignores ?, [ and an inner %, which
// are common in real keys.
func looksLikePattern(text string) bool {
	return strings.Contains(text, "*") || strings.HasPrefix(text, "^") || strings.HasSuffix(text, "%")
}

// transfer sends the selected records to the node.
func (c Controller) transfer(ctx context.Context, plan *RestorePlan) (RestoreResult, error) {
	result := RestoreResult{Snapshot: plan.Snapshot, DryRun: plan.opts.DryRun, Faults: []string{}}
	title := "restoring"
	if plan.opts.DryRun {
		title = "checking"
	}
	to := newSender(ctx, c.Client(c.Admin), plan.opts.RestoreOptions)
	read, err := c.scan(ctx, title, plan.contents, plan.wantsPartition, plan.opts.Partial, func(it backup.Item) error {
		switch {
		case !plan.wantsKey(it.Key):
			return nil
		case archive.IsUserRecord(it.Key, it.Value):
			result.Records++
		default:
			result.Tombstones++
		}
		return to.add(it)
	})
	counts, sendErr := to.close()
	result.Restoration, result.Expired = counts, max(0, counts.Dead-result.Tombstones)
	result.Partitions, result.Fetched = read.Partitions, read.Fetched
	result.Log, result.bytes = plan.describeLog(), read.Bytes
	for _, f := range read.Faults {
		text := f.String()
		if f.Partition < 0 { // an object of the log, which its error names
			text = f.Err.Error()
		}
		result.Faults = append(result.Faults, text)
	}
	return result, cmp.Or(sendErr, err)
}

// maxMissed is how many status requests in a row a node may miss during a restore.
const maxMissed = 12

// watchNode returns a context that is cancelled when the node stops responding. A hung node keeps its connections
// open, so requests to it would never fail by themselves.
func (c Controller) watchNode(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for missed := 0; ctx.Err() == nil; {
			period, release := context.WithTimeout(ctx, c.Timeout)
			if _, err := c.status(period); err == nil {
				missed = 0
			} else if missed++; missed == maxMissed {
				cancel(fmt.Errorf("the node at %s has not responded for %v, and may have applied the last records: "+
					"repeat the restore through another node (--admin)", c.Admin, maxMissed*c.Timeout))
			}
			<-period.Done()
			release()
		}
	}()
	return ctx, func() { cancel(nil) }
}

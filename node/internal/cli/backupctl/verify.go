package backupctl

import (
	"context"
	"errors"

	"kai/backup"
	"kai/node/internal/bucket/catalog"
	"kai/node/internal/bucket/lost"
	"kai/node/record"
)

// Verification is the result of Verify.
type Verification struct {
	catalog.Info
	ReadData bool           `json:"read_data"`
	Faults   []backup.Fault `json:"-"`
	// Unrestorable lists the partitions that cannot be read in full, if ReadData is set. It can be empty despite
	// faults, because a shared pack also holds bytes that this snapshot does not use.
	Unrestorable []int `json:"unrestorable_partitions,omitempty"`
	// Reported means that the damage is recorded in the bucket, so that nodes stop reusing those packs.
	Reported bool `json:"damage_reported,omitempty"`
	// Log describes the continuous backup that follows the snapshot, if there is one.
	Log *PointInfo `json:"log,omitempty"`
	// TailDamage is not nil if the tail of a hibernation cannot be read. Log has it as a fault and as its gap.
	TailDamage error `json:"-"`
}

// Verify checks a snapshot's tables and pack sizes, and the watermarks of the log that follows it. With readData
// it reads every byte. Damage is a result, not an error.
func (c Controller) Verify(ctx context.Context, name string, readData bool) (Verification, error) {
	m, tailErr := c.findState(ctx, name)
	if tailErr != nil && !errors.As(tailErr, new(damagedTail)) {
		return Verification{}, tailErr
	}
	v, err := c.verify(ctx, m.Manifest, readData)
	if err != nil {
		return v, err
	}
	if tailErr == nil && readData {
		tailErr = c.verifyTail(ctx, m)
	}
	switch v.Log = m.describeLog(); {
	case errors.As(tailErr, new(damagedTail)):
		v.TailDamage = tailErr
		v.Log = &PointInfo{Complete: m.Cut, Gap: tailErr.Error(), Faults: []string{tailErr.Error()}}
	case tailErr != nil:
		return v, tailErr
	case !backup.IsTail(name):
		v.Log, err = c.verifyLog(ctx, m.Manifest, name != "", readData)
	}
	return v, err
}

func (c Controller) verify(ctx context.Context, m *backup.Manifest, readData bool) (v Verification, err error) {
	v = Verification{Info: catalog.Describe(m), ReadData: readData}
	task := c.Progress.Start("verifying", "packs")
	v.Faults, err = backup.Verify(ctx, c.Bucket, m, readData, task.Step)
	task.Finish()
	if err != nil {
		return v, err
	}
	v.Reported = c.reportDamage(ctx, v.Faults)
	switch {
	case !readData:
	case len(v.Faults) > 0:
		v.Unrestorable, err = c.unrestorable(ctx, m, v.Faults)
	case !v.Exact:
		v.Count, err = c.workflow().ReadRecords(ctx, m, allPartitions)
	}
	return v, err
}

func (c Controller) reportDamage(ctx context.Context, faults []backup.Fault) (reported bool) {
	if len(faults) == 0 {
		return false
	}
	err := backup.ReportDamage(ctx, c.Bucket, faults)
	if err != nil {
		c.Progress.Notef("warning: cannot record the damage in the bucket: %v", err)
	}
	return err == nil
}

func (c Controller) unrestorable(ctx context.Context, m *backup.Manifest, faults []backup.Fault) ([]int, error) {
	suspect := map[int]bool{}
	for _, f := range faults {
		suspect[f.Partition] = true
	}
	var damaged *lost.DamagedError
	_, err := c.workflow().ReadRecords(ctx, m, func(p int) bool { return suspect[p] })
	if !errors.As(err, &damaged) {
		return nil, err
	}
	var partitions []int
	for _, f := range damaged.Faults {
		partitions = append(partitions, f.Partition)
	}
	return partitions, nil
}

// verifyChecksums reads back a snapshot that this machine cannot decrypt. Damage is a *lost.DamagedError.
func (c Controller) verifyChecksums(ctx context.Context, m *backup.Manifest) (catalog.Count, error) {
	c.Progress.Notef("warning: snapshot %s is encrypted with key %s, which is not this environment's KAI_BACKUP_KEY; "+
		"only its checksums are verified, and the next generation needs that key", m.Snapshot, m.Key)
	task := c.Progress.Start("verifying", "packs")
	faults, err := backup.VerifyChecksums(ctx, c.Bucket, m, task.Step)
	task.Finish()
	if err == nil && len(faults) > 0 {
		c.reportDamage(ctx, faults)
		err = &lost.DamagedError{Snapshot: m.Snapshot, Faults: faults}
	}
	return catalog.CountOf(m), err
}

func (c Controller) lacksKey(m *backup.Manifest) bool { return m.Key != "" && c.Bucket.Key == nil }

func allPartitions(int) bool { return true }

// scan visits the values and tombstones of the wanted partitions, one at a time, and shows progress. With partial
// it skips damaged partitions and lists them in the result.
func (c Controller) scan(
	ctx context.Context, title string, m contents, want func(int) bool, partial bool, visit func(backup.Item) error,
) (backup.Restored, error) {
	var done, total int64
	for _, e := range m.Entries {
		if want(e.Partition) {
			total += e.Records
		}
	}
	task := c.Progress.Start(title, "entries")
	defer task.Finish()
	task.Update(0, total)
	sink := func(_ context.Context, _ int, items []backup.Item) error {
		for _, item := range items {
			if record.Internal(item.Key) {
				continue
			}
			if err := visit(item); err != nil {
				return err
			}
		}
		done += int64(len(items))
		task.Update(done, max(done, total)) // the log may add keys
		return nil
	}
	return c.readContents(ctx, m, want, partial, sink)
}

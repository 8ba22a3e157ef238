package backupctl

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

// sealWithFlushDueIn seals a lost cluster whose log is eight hours ahead and holds a delayed flush_all.
func sealWithFlushDueIn(t *testing.T, delay time.Duration, wantRecords int64) error {
	f, ctx := newFixture(t, nil), t.Context()
	f.take("one")
	base, err := backup.Open(ctx, f.bucket, "one")
	if err != nil {
		return err
	}
	ahead, due := time.Now().Add(8*time.Hour), time.Now().Add(delay)
	flush := record.Cutoff{Delay: time.Hour, Due: due, Next: record.EraAfter(due), Sequence: 1}
	register := item(string(record.CutoffKey()), record.Record{
		Kind: record.Value, Value: flush.Encode(), Ballot: value.Ballot,
	})
	var object backup.LogBuilder
	object.Add(0, ahead, register.Key, register.Value)
	_, logErr := object.Put(ctx, f.bucket, "c", "n1", ahead, backup.LogHeader{
		Partitions: 1, Watermarks: []backup.Watermark{{From: base.Cut, To: ahead, Partitions: []int{0}}},
	})
	s, err := f.ctl.SealLost(ctx, lostOptions)
	if err = errors.Join(logErr, err); err == nil && s.Records != wantRecords {
		err = fmt.Errorf("with a flush due in %s, the seal has %d records, want %d", delay, s.Records, wantRecords)
	}
	return err
}

func TestSealRunsOnlyAFlushThatIsDueByBothTimes(t *testing.T) {
	if err := errors.Join(sealWithFlushDueIn(t, time.Hour, 2), sealWithFlushDueIn(t, -time.Minute, 0)); err != nil {
		t.Error(err)
	}
}

func TestMutantRunsAFlushByClusterTime(t *testing.T) {
	story := func() error { return sealWithFlushDueIn(t, time.Hour, 2) }
	mutant.Catch(t, "the seal has 0 records", story, "lost.DueByBothTimes")
}

package member

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/changelog"
	"kai/node/internal/storage/checkpoint"
)

// changeFiles keeps the files of the change log among those of the checkpoint.
type changeFiles struct {
	checkpoint.Files
	kept atomic.Bool // closing a file no longer removes it
}

type changeFile struct {
	checkpoint.File
	in   *changeFiles
	name string
}

func changeFileName(start int64) string { return fmt.Sprintf("changes-%016x", start) }

func (c *changeFiles) wrap(open func(string) (checkpoint.File, error), start int64) (changelog.File, error) {
	name := changeFileName(start)
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	return changeFile{f, c, name}, nil
}

// Close implements changelog.File.
func (f changeFile) Close() error {
	err := f.File.Close()
	if f.in.kept.Load() {
		return err
	}
	return errors.Join(err, f.in.Remove(f.name))
}

// scheduleKey precedes a purge schedule, which holds only for one KAI_PURGE_AFTER.
func (m *Member) scheduleKey() []byte {
	return binary.LittleEndian.AppendUint64(nil, uint64(m.cfg.PurgeAfter))
}

// takeOver gives the components of a data path that has not opened yet what the previous run has left for them.
func (m *Member) takeOver(d *DataPath) {
	files := m.o.Checkpoint
	if files == nil {
		return
	}
	previous, _ := m.store.Runs()
	summary, err := checkpoint.Take(files, previous)
	if !m.store.CleanStop() {
		summary = nil
	}
	used := []string{servedNote}
	if d.changes != nil {
		d.changes.ResumeFiles(summary.Item(checkpoint.ChangeFiles, 0), func(start int64) (changelog.File, error) {
			used = append(used, changeFileName(start))
			return d.changeFiles.wrap(files.Open, start)
		})
	}
	names, listErr := files.Names()
	for _, name := range names {
		if !slices.Contains(used, name) {
			err = errors.Join(err, files.Remove(name))
		}
	}
	if err = errors.Join(err, listErr); err != nil {
		m.log.Warn("cannot read or remove the notes of the previous run; check the disk", "error", err)
	}
	for p := range ring.Partition(d.Founding.Partitions) {
		tally, exact := m.store.Tally(p)
		if !exact || !d.Replica.Recall(p, summary.Item(checkpoint.Sums, p), tally) {
			continue
		}
		if schedule, ok := bytes.CutPrefix(summary.Item(checkpoint.PurgeSchedule, p), m.scheduleKey()); ok {
			d.Repairer.ResumePurgeSchedule(p, schedule)
		}
		d.Continuous.ResumeJournal(p, summary.Item(checkpoint.Journal, p))
		if d.changes != nil {
			d.changes.Resume(p, summary.Item(checkpoint.Changes, p))
		}
	}
}

// closeStore closes the store after all stages have stopped. If they did so without an error, it first leaves the next
// run what that would otherwise have to read the data for.
func (m *Member) closeStore(orderly bool) error {
	d, files := m.built.Load(), m.o.Checkpoint
	handsOver := orderly && d != nil && files != nil
	var failure error
	if handsOver {
		_, run := m.store.Runs()
		failure = checkpoint.Write(files, run, func(put func(checkpoint.Kind, ring.Partition, []byte)) {
			m.summarize(d, put)
		})
		d.changeFiles.kept.Store(failure == nil)
	}
	if d != nil && d.changes != nil {
		d.changes.Close()
	}
	err := m.store.Close()
	if handsOver && failure == nil && err == nil {
		failure = files.NoteStoreFiles()
	}
	if failure != nil {
		m.log.Warn("cannot leave notes for the next start, which will scan the data instead", "error", failure)
	}
	return err
}

func (m *Member) summarize(d *DataPath, put func(checkpoint.Kind, ring.Partition, []byte)) {
	if d.changes != nil {
		put(checkpoint.ChangeFiles, 0, d.changes.SaveFiles())
	}
	for p := range ring.Partition(d.Founding.Partitions) {
		if !d.Table.Configuration(p).Has(m.self) {
			continue
		}
		put(checkpoint.Sums, p, d.Replica.Summary(p))
		if schedule := d.Repairer.PurgeSchedule(p); schedule != nil {
			put(checkpoint.PurgeSchedule, p, append(m.scheduleKey(), schedule...))
		}
		put(checkpoint.Journal, p, d.Continuous.SaveJournal(p))
		if d.changes != nil {
			put(checkpoint.Changes, p, d.changes.Save(p))
		}
	}
}

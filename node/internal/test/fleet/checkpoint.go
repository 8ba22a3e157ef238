package fleet

import (
	"io/fs"
	"maps"
	"slices"

	"kai/node/internal/storage/checkpoint"
)

// checkpointFiles is one process's checkpoint.Files. A loss of power brings back the last summary that was removed.
type checkpointFiles foundingFile

// keptFile is a file whose content outlasts its closing.
type keptFile struct{ *scratchFile }

func (keptFile) Close() error { return nil }

func (h checkpointFiles) with(use func(files map[string]keptFile) error) error {
	h.disk.mu.Lock()
	defer h.disk.mu.Unlock()
	if !h.process.alive() || h.disk.failed {
		return errDisk
	}
	return use(h.disk.checkpoint)
}

func (h checkpointFiles) Create(name string) (checkpoint.File, error) {
	fleet := h.process.machine.fleet
	f := keptFile{&scratchFile{faults: fleet.CopyFaults}}
	if name != checkpoint.SummaryName {
		fleet.count("files of a change log")
	}
	return f, h.with(func(files map[string]keptFile) error {
		files[name] = f
		return nil
	})
}

func (h checkpointFiles) Open(name string) (checkpoint.File, error) {
	var f keptFile
	err := h.with(func(files map[string]keptFile) error {
		if f = files[name]; f.scratchFile == nil {
			return fs.ErrNotExist
		}
		return nil
	})
	return f, err
}

func (h checkpointFiles) Remove(name string) error {
	return h.with(func(files map[string]keptFile) error {
		if name == checkpoint.SummaryName {
			h.disk.removedSummary = files[name]
		}
		delete(files, name)
		return nil
	})
}

func (h checkpointFiles) Names() (names []string, err error) {
	err = h.with(func(files map[string]keptFile) error {
		names = slices.Sorted(maps.Keys(files))
		return nil
	})
	return names, err
}

func (checkpointFiles) NoteStoreFiles() error { return nil }

func (h checkpointFiles) Untouched() bool { return !h.disk.forgetful.Load() }

package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"kai/node/durable"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/storage/damage"
	"kai/node/internal/storage/medium"
)

const (
	identityName = "node.json"
	foundingName = "founding.json"
	startsName   = "starts.json"
)

// lostFileAdvice offers a copy only to a single node, because peers reject the boot count in an old node.json.
const lostFileAdvice = "keep the data directory, which may hold the only copy of some writes. On a single node, " +
	"restore the node's own file from a copy. Otherwise move the directory aside. " + damage.Rescue

// CheckFounded fails unless dir names its cluster. Call it for a node that has served, which would otherwise bootstrap
// another cluster on top of its records.
func CheckFounded(dir string) error {
	state, err := FoundingStore(dir).Load()
	if err == nil && state.Founded == nil {
		return fmt.Errorf("%s is missing or names no cluster, although this node has served one; %s",
			filepath.Join(dir, foundingName), lostFileAdvice)
	}
	return err
}

// HoldsNode reports whether a node has been started in dir. A directory that may not be read counts as one.
func HoldsNode(dir string) bool {
	for _, name := range []string{identityName, foundingName} {
		if found, err := exists(filepath.Join(dir, name)); found || errors.Is(err, fs.ErrPermission) {
			return true
		}
	}
	return false
}

// FoundingStore returns the store for the cluster's bootstrap state in dir.
func FoundingStore(dir string) membership.FoundingStore { return foundingFile{dir} }

type foundingFile struct{ dir string }

// Load implements membership.FoundingStore.
func (f foundingFile) Load() (s membership.FoundingState, err error) {
	path := filepath.Join(f.dir, foundingName)
	var wrapped provisionalFile
	if _, err := readJSON(path, &wrapped); err == nil && wrapped.State != nil {
		return *wrapped.State, nil
	}
	_, err = readJSON(path, &s)
	return s, err
}

// Save implements membership.FoundingStore.
func (f foundingFile) Save(s membership.FoundingState) error {
	if s.Provisional {
		return writeJSON(filepath.Join(f.dir, foundingName), provisionalFile{"provisional", &s})
	}
	return writeJSON(filepath.Join(f.dir, foundingName), s)
}

// provisionalFile holds a provisional state. Earlier releases would serve before the cluster is registered, so Guard
// gives a field that they know a type that they refuse.
type provisionalFile struct {
	Guard string                    `json:"founded"`
	State *membership.FoundingState `json:"state"`
}

// StartsFile returns the file in dir for the boot counts of other nodes.
func StartsFile(dir string) membership.StartsFile { return startsFile(filepath.Join(dir, startsName)) }

type startsFile string

// Load bypasses the page cache, because a file that seems damaged is replaced.
func (f startsFile) Load() ([]byte, error) { return readFromDevice(string(f)) }

func (f startsFile) Save(content []byte) error { return durable.WriteFile(string(f), content, 0o640) }

func exists(path string) (bool, error) {
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func readJSON(path string, v any) (found bool, err error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil && !medium.IsUnreadable(err) {
		return false, err
	}
	if err == nil {
		_, err = verifyChecksum(b)
	}
	if err != nil {
		if b, err = readFromDevice(path); err == nil {
			_, err = verifyChecksum(b)
		}
	}
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil {
		return false, fmt.Errorf("%s is damaged: %w; %s", path, err, lostFileAdvice)
	}
	return true, nil
}

// readFromDevice reads a file past the page cache, and waits until an error is lasting.
func readFromDevice(path string) ([]byte, error) {
	r, err := medium.Read(path, 0, medium.Whole)
	if err == nil && r.Err() != nil {
		r, err = medium.Await(path, 0, medium.Whole)
	}
	if err != nil {
		return nil, err
	}
	return r.Bytes, r.Err()
}

// writeJSON replaces the file atomically and durably.
func writeJSON(path string, v any) error {
	b, err := json.Marshal(v)
	if err == nil {
		b, err = json.MarshalIndent(json.RawMessage(withChecksum(b)), "", "  ")
	}
	if err != nil {
		return err
	}
	if err := durable.WriteFile(path, append(b, '\n'), 0o640); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

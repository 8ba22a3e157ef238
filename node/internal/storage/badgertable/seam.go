package badgertable

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"sync"
	"unsafe"

	"github.com/dgraph-io/badger/v4"
)

// Badger has no public way to veto a change of its set of files, so this file uses five of its private names. If a
// release renames one, Open fails. If it stops calling syncFunc, no change reaches the manifest and no test passes.

// badgerSync is what Badger calls after it has appended a change to its manifest file, while it still holds the lock of
// that file. An error makes it abandon the flush or compaction and delete the output. Otherwise it deletes the input.
//
//go:linkname badgerSync github.com/dgraph-io/badger/v4.syncFunc
var badgerSync func(*os.File) error

// manifests has the *manifest of each open table, by its directory.
var manifests sync.Map

var errUnknownBadger = errors.New("this program was built with a release of Badger that Kai cannot use safely; " +
	"build it with the release in Kai's go.mod")

// The hook is installed before any Badger can be running. Databases of other packages keep Badger's behavior.
func init() {
	if original := badgerSync; original != nil {
		badgerSync = func(f *os.File) error {
			if m, ok := manifests.Load(filepath.Dir(f.Name())); ok {
				return m.(*manifest).review(f)
			}
			return original(f)
		}
	}
}

// divertManifest makes db append its changes to f, and never rewrite the manifest.
func divertManifest(db *badger.DB, f *os.File) error {
	private := reflect.ValueOf(db).Elem().FieldByName("manifest")
	if private.Kind() != reflect.Pointer || badgerSync == nil {
		return errUnknownBadger
	}
	lock := field[sync.Mutex](private.Elem(), "appendLock")
	file := field[*os.File](private.Elem(), "fp")
	threshold := field[int](private.Elem(), "deletionsRewriteThreshold")
	if lock == nil || file == nil || threshold == nil {
		return errUnknownBadger
	}
	lock.Lock()
	defer lock.Unlock()
	_ = (*file).Close() // what was written to it is durable
	*file, *threshold = f, math.MaxInt
	return nil
}

// field returns the address of a private field, or nil unless the structure has one of that name and type.
func field[T any](structure reflect.Value, name string) *T {
	f := structure.FieldByName(name)
	if !f.IsValid() || f.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(unsafe.Pointer(f.UnsafeAddr()))
}

package store

import (
	"path/filepath"
	"runtime"
	"time"

	"kai/node/internal/storage/badgertable"
)

// minListInterval is the least time between two passes of indexLoop.
const minListInterval = time.Second

// indexLoop keeps the indexes of table files and base files in memory, and works for at most a tenth of the time.
func (s *Store) indexLoop(stop <-chan struct{}) {
	if s.badger == nil || runtime.GOOS != "linux" { // elsewhere it could neither lock nor touch pages
		return
	}
	lend := func(indexes int64) { s.lendCache(indexes + s.blobs.heads.bytes()) }
	k := s.badger.NewIndexKeeper(s.opts.IndexBytes, s.baseIndexes, lend)
	defer k.Close()
	for {
		began := time.Now()
		usage := k.Pass(stop)
		select {
		case <-stop: // the pass may be incomplete
			return
		default:
		}
		s.counts.indexBytes.Store(usage.Bytes)
		s.counts.residentIndexBytes.Store(usage.Resident)
		s.counts.lockedIndexBytes.Store(usage.Locked)
		select {
		case <-time.After(max(minListInterval, 10*time.Since(began))):
		case <-s.abort:
			return
		case <-stop:
			return
		}
	}
}

func (s *Store) baseIndexes() (all []badgertable.Index) {
	for _, f := range s.bases.Files() {
		name, start, size := f.Index()
		all = append(all, badgertable.Index{Name: filepath.Join(s.opts.Dir, baseDir, name), Start: start, Size: size})
	}
	return all
}

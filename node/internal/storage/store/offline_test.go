package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/record"
)

// partitionRecords has the encoded records of each partition, by their keys.
type partitionRecords [testPartitions]map[string]string

// layeredDirectory returns the directory of a killed store with records in every kind of file, and what it has served.
func layeredDirectory(t *testing.T) (dir string, want partitionRecords) {
	opts := withBases(Options{Dir: t.TempDir()})
	withBlobs(&opts)
	rng, n := rand.New(rand.NewPCG(1, 2)), uint64(1)
	for run := range 3 {
		s, err := openStore(opts)
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- s.Run(ctx) }()
		if run == 0 {
			moved := map[string]uint64{}
			for i := range 60 {
				moved[fmt.Sprint("moved-", i)] = 1
			}
			if err := attach(s, moved); err != nil {
				t.Fatal(err)
			}
		}
		for i := range 200 {
			n += 2
			switch key := numberedKey(rng.IntN(300)); {
			case i == 150:
				flushed(t, s)
			case i%40 == 0:
				if err := write(s, fmt.Sprint("moved-", rng.IntN(60)), n*uint64(rng.IntN(2))); err != nil {
					t.Fatal(err)
				}
			case i%7 == 0:
				purge(t, s, key)
			case i%2 == 0 && got(t, s, key) != 0:
				touch(t, s, key, n)
			default:
				put(t, s, key, n, rng.IntN(300))
			}
		}
		for p := range want {
			want[p] = map[string]string{}
			err := s.Scan(ring.Partition(p), nil, func(key, enc []byte) error {
				want[p][string(key)] = string(enc)
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		if run == 2 {
			meta(t, s, "last", "its batch marks the others as durable")
			if err := s.noteLogEnd(new(position)); err != nil {
				t.Fatal(err)
			}
			s.Abort()
		}
		stop()
		err = <-ran
		if run == 2 { // nothing renames files any more, and Close has not flushed the table yet
			dir = copyDir(t, opts.Dir)
		}
		if err := errors.Join(err, s.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return dir, want
}

// readOffline returns the readable records of a directory, and the doubt about each partition.
func readOffline(t *testing.T, dir string) (found partitionRecords, doubts [testPartitions]error) {
	t.Helper()
	o, err := OpenOffline(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	for p := range found {
		found[p] = map[string]string{}
		scan := o.Scan(ring.Partition(p))
		for ; scan.Key() != nil; scan.Next() {
			enc, err := scan.Record(nil)
			if err == nil {
				found[p][string(scan.Key())] = string(enc)
			}
			doubts[p] = errors.Join(doubts[p], err)
		}
		doubts[p] = errors.Join(doubts[p], scan.Doubt())
	}
	return found, doubts
}

func contentsOfFiles(t *testing.T, dir string) map[string][]byte {
	files := map[string][]byte{}
	err := filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			files[name], err = os.ReadFile(name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestOfflineReadsWhatTheStoreServed(t *testing.T) {
	dir, want := layeredDirectory(t)
	for _, pattern := range []string{"log/*.log", "table/*.mem", "table/*.sst", "blobs/*.blob", "base/*.base"} {
		if names, _ := filepath.Glob(filepath.Join(dir, pattern)); len(names) == 0 {
			t.Fatalf("the directory has no %s", pattern)
		}
	}
	before := contentsOfFiles(t, dir)
	found, doubts := readOffline(t, dir)
	for p := range want {
		if doubts[p] != nil || !maps.Equal(found[p], want[p]) {
			t.Errorf("partition %d differs, with %d of %d records: %v", p, len(found[p]), len(want[p]), doubts[p])
		}
	}
	if !maps.EqualFunc(before, contentsOfFiles(t, dir), bytes.Equal) {
		t.Error("the directory has changed")
	}
}

// Each file is removed, cut and flipped. A partition must be right or in doubt, and a bit may cost one block at most.
func TestOfflineAnnouncesEveryLoss(t *testing.T) {
	const rowsOfABlock = 4096 / 50
	dir, want := layeredDirectory(t)
	for name, content := range contentsOfFiles(t, dir) {
		check := func(what string, err error) (cost int) {
			if err != nil {
				t.Fatal(err)
			}
			found, doubts := readOffline(t, dir)
			for p := range want {
				if doubts[p] == nil && !maps.Equal(found[p], want[p]) {
					t.Errorf("%s %s: partition %d is wrong without a doubt", name, what, p)
				}
				for key, enc := range want[p] {
					if found[p][key] != enc {
						cost++
					}
				}
			}
			return cost
		}
		used := len(bytes.TrimRight(content, "\x00"))
		for at := used - 1; at >= 0; at -= min(used-at+16, used/12+1) { // the index at the end gets several
			content[at] ^= 1 << (at % 8)
			what := fmt.Sprint("flipped at ", at)
			if cost := check(what, os.WriteFile(name, content, 0o600)); cost > rowsOfABlock {
				t.Errorf("%s %s: %d records are lost", name, what, cost)
			}
			content[at] ^= 1 << (at % 8)
		}
		check("cut", os.WriteFile(name, content[:used*2/3], 0o600))
		check("removed", os.Remove(name))
		if cost := check("restored", os.WriteFile(name, content, 0o600)); cost > 0 {
			t.Fatalf("%d records are lost without damage", cost)
		}
	}
}

func TestOfflineReadsASegmentWithoutItsHeader(t *testing.T) {
	dir, want := layeredDirectory(t)
	for name, content := range contentsOfFiles(t, filepath.Join(dir, "log")) {
		clear(content[:min(len(content), segmentHeaderLen)])
		if err := os.WriteFile(name, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	found, _ := readOffline(t, dir)
	for p := range want {
		if !maps.Equal(found[p], want[p]) {
			t.Errorf("partition %d differs, with %d of %d records", p, len(found[p]), len(want[p]))
		}
	}
}

func TestOfflineJoinsSplitValues(t *testing.T) {
	opts := Options{Dir: t.TempDir(), MaxRecordBytes: 2<<20 + record.Overhead, ReserveBytes: -1}
	s, stop := running(t, opts)
	put(t, s, "large", 1, 1500<<10)
	if _, err := OpenOffline(opts.Dir, ""); !errors.Is(err, ErrInUse) {
		t.Errorf("the directory of a running store gives %v", err)
	}
	stop()
	found, doubts := readOffline(t, opts.Dir)
	p, _ := place([]byte("large"))
	if doubts[p] != nil || found[p]["large"] != string(counted([]byte("large"), 1, 1500<<10)) {
		t.Errorf("the record has %d bytes: %v", len(found[p]["large"]), doubts[p])
	}
}

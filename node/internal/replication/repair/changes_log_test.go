package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replica"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/storage/changelog"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// newLoggingWard returns replicas that have a change log, and no index in memory.
func newLoggingWard(t *testing.T) *ward {
	dir := t.TempDir()
	w := newWardWith(t, func(o *replica.Options) {
		o.ChangeIndexBytes = 0
		o.Changes = changelog.New(changelog.Options{
			Partitions: 1, MemoryBytes: 64 << 10, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
			DiskBytes: func(int64) int64 { return 1 << 30 }, Since: func() (all time.Time) { return all },
			Create: func(int64) (changelog.File, error) { return os.CreateTemp(dir, "") },
		})
		go func() { _ = o.Changes.Run(t.Context()); o.Changes.Close() }()
	})
	for _, id := range w.members.Members {
		w.ask(id, message.Request{Kind: message.Sums})
	}
	return w
}

// image is what a snapshot has of a partition.
type image map[string]record.Ballot

func (m image) sums() (sums [message.Leaves]uint64) {
	for key, b := range m {
		hash := ring.Hash([]byte(key))
		sums[message.Leaf(hash)] += message.Term(hash, b)
	}
	return sums
}

type changeReader = func(context.Context, ring.Partition, []message.Question,
	func(message.Change, []byte) error, func() error) ([]int, error)

// update applies the changes since m, and returns how many keys were listed and how many leaves need a scan.
func (m image) update(read changeReader) (listed, unknown int, err error) {
	var since []message.Question
	for leaf, sum := range m.sums() {
		since = append(since, message.Question{Leaf: leaf, Sums: []uint64{sum}})
	}
	leaves, err := read(context.Background(), 0, since, func(c message.Change, enc []byte) error {
		listed++
		if c.Term != message.Term(ring.Hash(c.Key), m[string(c.Key)]) {
			return fmt.Errorf("%s has the wrong earlier state", c.Key)
		}
		m[string(c.Key)] = record.PeekBallot(enc)
		return nil
	}, func() error { return nil })
	return listed, len(leaves), err
}

// isCurrent compares m with a replica.
func (m image) isCurrent(w *ward, id ring.NodeID) error {
	if sums := m.sums(); message.Root(sums[:]) != message.Root(replicas.ParseSums(
		w.ask(id, message.Request{Kind: message.Sums}).Items)) {
		return errors.New("the snapshot lacks a change")
	}
	return nil
}

// rewrite stores keys with long names, so that their list takes many replies.
func (w *ward) rewrite(keys int, to ...ring.NodeID) {
	b := w.next()
	for i := range keys {
		w.send(acceptOf(fmt.Sprintf("%0200d", i), b, record.Value), to...)
		synctest.Wait()
	}
}

var logStories = map[string]func(*ward) error{
	"more changes than memory holds": func(w *ward) error {
		const keys, often = 11_000, 500
		own, merged := image{}, image{}
		for _, writes := range [][]int{{keys}, {often, often, often}} {
			for _, n := range writes {
				w.rewrite(n, "a", "b")
			}
			for i, read := range []changeReader{w.nodes["a"].OwnChanges, w.nodes["c"].Merger(majorityOfThree).Changes} {
				m := []image{own, merged}[i]
				w.nodes["c"].down = true
				listed, unknown, err := m.update(read)
				if listed != writes[0] || unknown > 0 {
					err = errors.Join(err, fmt.Errorf("%d keys are listed, and %d leaves scanned", listed, unknown))
				}
				if err := errors.Join(err, m.isCurrent(w, "a")); err != nil {
					return err
				}
			}
		}
		return nil
	},
	"a hot key": func(w *ward) error {
		m := image{"hot": w.set("hot", "a")}
		for range 3000 {
			w.set("hot", "a")
		}
		if listed, unknown, err := m.update(w.nodes["a"].OwnChanges); err != nil || listed != 1 || unknown > 0 {
			return errors.Join(err, fmt.Errorf("%d keys are listed, and %d leaves scanned", listed, unknown))
		}
		return m.isCurrent(w, "a")
	},
	"the log begins after the snapshot": func(w *ward) error {
		w.rewrite(1000, "a")
		w.tamper("a", "none", nil)
		w.ask("a", message.Request{Kind: message.Sums})
		w.rewrite(10, "a")
		m := image{}
		_, unknown, err := m.update(w.nodes["a"].OwnChanges)
		if err != nil || unknown > 0 {
			return err
		}
		return m.isCurrent(w, "a")
	},
	"the disk has lost a new record": func(w *ward) error {
		w.set("key", "a")
		w.loseUnnoticed("a", "key")
		if _, _, err := (image{}).update(w.nodes["a"].OwnChanges); err == nil {
			return errors.New("the snapshot misses the record")
		}
		return w.refuses("a")
	},
	"the disk has lost a rewritten record": func(w *ward) error {
		m := image{"key": w.set("key", "a", "b")}
		w.set("key", "a", "b")
		w.loseUnnoticed("a", "key")
		w.nodes["c"].down = true
		if _, _, err := m.update(w.nodes["a"].Merger(majorityOfThree).Changes); err == nil {
			return errors.New("the snapshot takes the record for purged")
		}
		return w.refuses("a")
	},
	"a key is written while the changes are read": func(w *ward) error {
		first, m := w.set("key", "a"), image{}
		a := w.nodes["a"]
		read := func(ctx context.Context, p ring.Partition, since []message.Question,
			yield func(message.Change, []byte) error, pause func() error) ([]int, error) {
			return a.OwnChanges(ctx, p, since, func(c message.Change, enc []byte) error {
				w.set("key", "a")
				return yield(c, enc)
			}, pause)
		}
		scans := a.scans.Load()
		if _, _, err := m.update(read); err != nil || m["key"] != first || a.scans.Load() != scans {
			return errors.Join(err, fmt.Errorf("the snapshot has %v, after %d scans", m, a.scans.Load()-scans))
		}
		_, _, err := m.update(a.OwnChanges)
		return errors.Join(err, m.isCurrent(w, "a"))
	},
}

func playLogStory(t *testing.T, name string) (err error) {
	simtest.Run(t, 0, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // lets timers expire
		err = logStories[name](newLoggingWard(t))
	})
	return err
}

func TestChangeLog(t *testing.T) {
	for name := range logStories {
		t.Run(name, func(t *testing.T) {
			if err := playLogStory(t, name); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestChangeLogMutants(t *testing.T) {
	for _, m := range []struct{ name, story, symptom string }{
		{"changes.LogReaches", "the log begins after the snapshot", "wrong earlier state"},
		{"changes.Proof", "the disk has lost a rewritten record", "for purged"},
		{"changes.LaterChanges", "the disk has lost a new record", "misses the record"},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return playLogStory(t, m.story) }, m.name)
		})
	}
}

// Each reply takes a reading of the partition's log, so a small partition with very many changes is scanned instead.
func TestLogIsNotReadMoreThanAScanWould(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newLoggingWard(t)
		w.rewrite(30_000, "a")
		if listed, unknown, err := (image{}).update(w.nodes["a"].OwnChanges); err != nil || unknown != message.Leaves {
			t.Errorf("%d keys are listed, and %d leaves scanned: %v", listed, unknown, err)
		}
	})
}

package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

const checkedPartition = ring.Partition(7)

// checked is a store on a simulated disk, with a writer that says what each write replaces, as a replica does.
type checked struct {
	t      *testing.T
	disk   *memstore.Disk
	table  *memstore.Table
	s      *Store
	stop   func()
	tune   func(*Options)
	mu     sync.Mutex
	stamps map[string]uint64
	last   uint64
	alarms []damage.Kind
}

func newChecked(t *testing.T, tune func(*Options)) *checked {
	latency := func() time.Duration { return time.Millisecond }
	c := &checked{
		t: t, disk: memstore.NewDisk(memstore.DiskOptions{SyncLatency: latency}), table: memstore.NewTable(),
		tune:   tune,
		stamps: map[string]uint64{},
	}
	c.table.SetLatency(time.Millisecond)
	if err := c.open(); err != nil {
		t.Fatal(err)
	}
	return c
}

func (c *checked) open() (err error) {
	o := small(Options{Disk: c.disk, Table: c.table, CacheBytes: 1 << 20})
	if o.BlobBytes = 256; c.tune != nil {
		c.tune(&o)
	}
	if c.s, err = openStore(o); err != nil {
		return err
	}
	c.stop = begun(c.t, c.s)
	c.s.WatchDamage(func(_ ring.Partition, kind damage.Kind) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.alarms = append(c.alarms, kind)
	})
	return nil
}

// restart stops the store cleanly, which brings everything into the table.
func (c *checked) restart() error {
	c.stop()
	return c.open()
}

// crash loses what was not synced.
func (c *checked) crash(rng *rand.Rand) error {
	c.s.Abort()
	c.disk, c.table = c.disk.Crash(rng), c.table.Crash(rng)
	c.stop()
	return c.open()
}

type replacing struct {
	waiter
	before uint64
}

func (r replacing) Replaces() (record.Ballot, bool) {
	if r.before == 0 {
		return record.Ballot{}, true
	}
	return record.Ballot{Epoch: 1, Stamp: record.Stamp(r.before)}, true
}

// write stores a new record, or with a negative pad purges the key.
func (c *checked) write(key string, pad int) {
	c.last++
	insist(c.t, "write "+key, func() error {
		k, done := []byte(key), replacing{make(waiter, 1), c.stamps[key]}
		if pad < 0 {
			c.s.Purge(checkedPartition, ring.Hash(k), k, done)
		} else {
			c.s.Put(checkedPartition, ring.Hash(k), k, counted(k, c.last, pad), done)
		}
		return <-done.waiter
	})
	if c.stamps[key] = c.last; pad < 0 {
		delete(c.stamps, key)
	}
}

func (c *checked) fill(n int) {
	for i := range n {
		c.write(fmt.Sprintf("key%03d", i), 10)
	}
}

// tamper changes the table behind the store's back. A nil value removes the row.
func (c *checked) tamper(key, value []byte) {
	if err := c.table.Apply([]Row{{Key: key, Value: value, Delete: value == nil}}); err != nil {
		c.t.Fatal(err)
	}
}

func rowOf(key string) []byte { return appendTableKey(nil, checkedPartition, []byte(key)) }

// scan reads the partition in pages. Like a transfer, it sees one record more than it takes.
func (c *checked) scan(page int, between func()) error {
	var after []byte
	for {
		left := page
		err := c.s.Scan(checkedPartition, after, func(key, _ []byte) error {
			if left--; left < 0 {
				return errEnough
			}
			if after = append(after[:0:0], key...); between != nil && left == page/2 {
				between()
			}
			return nil
		})
		if !errors.Is(err, errEnough) {
			return err
		}
		if between != nil {
			between()
		}
	}
}

// found returns an error unless a scan reports a loss, and the store remembers and announces it.
func (c *checked) found(page int, between func()) error {
	if err := c.scan(page, between); !errors.Is(err, damage.ErrLost) {
		return fmt.Errorf("the scan has not found the loss: %v", err)
	}
	if !c.s.HasLost(checkedPartition) || len(c.alarms) == 0 {
		return errors.New("the loss is not reported")
	}
	return nil
}

var losses = map[string]func(c *checked){
	"a record vanishes":     func(c *checked) { c.tamper(rowOf("key010"), nil) },
	"a record goes back":    func(c *checked) { c.tamper(rowOf("key020"), counted([]byte("key020"), 21, 10)) },
	"a purged one returns":  func(c *checked) { c.tamper(rowOf("key030"), counted([]byte("key030"), 31, 10)) },
	"the last one vanishes": func(c *checked) { c.tamper(rowOf("key099"), nil) },
}

// lose returns a store whose table has suffered a loss.
func lose(t *testing.T, loss string, tune func(*Options)) *checked {
	c := newChecked(t, tune)
	c.fill(100)
	c.write("key020", 10)
	c.write("key030", -1)
	if err := c.restart(); err != nil {
		t.Fatal(err)
	}
	losses[loss](c)
	return c
}

func TestScanFindsLoss(t *testing.T) {
	for loss := range losses {
		for name, then := range map[string]func(c *checked) error{
			"at once":       func(*checked) error { return nil },
			"after a stop":  (*checked).restart,
			"after a crash": func(c *checked) error { c.write("other", 10); return c.crash(nil) },
		} {
			t.Run(loss+"/"+name, func(t *testing.T) {
				mustPass(t, func(t *testing.T) error {
					c := lose(t, loss, nil)
					if err := then(c); err != nil {
						return err
					}
					return c.found(1000, nil)
				})
			})
		}
	}
}

func findByPagesUnderWrites(t *testing.T) error {
	c, n := lose(t, "a record vanishes", nil), 0
	return c.found(7, func() { n++; c.write(fmt.Sprintf("key%03d", 40+n*13%50), 10) })
}

func TestPagesCountAsOneScan(t *testing.T) { mustPass(t, findByPagesUnderWrites) }

// A write that takes the key for absent must not make the loss look right.
func TestOverwrittenLossIsFound(t *testing.T) {
	mustPass(t, func(t *testing.T) error {
		c := lose(t, "a record vanishes", nil)
		delete(c.stamps, "key010")
		c.write("key010", 10)
		return c.found(1000, nil)
	})
}

func rememberLoss(t *testing.T) error {
	c := lose(t, "a record vanishes", nil)
	if err := c.found(1000, nil); err != nil {
		return err
	}
	time.Sleep(time.Second)
	for _, restart := range []func() error{func() error { return c.crash(nil) }, c.restart} {
		if c.alarms = nil; restart() != nil || len(c.alarms) != 1 {
			return errors.New("a restart has forgotten the loss")
		}
	}
	if err := c.s.AcceptContents(checkedPartition); err != nil {
		return err
	}
	if err := errors.Join(c.crash(nil), c.scan(1000, nil)); err != nil {
		return fmt.Errorf("after AcceptContents: %w", err)
	}
	c.tamper(rowOf("key011"), nil)
	return c.found(1000, nil)
}

func TestLossLastsUntilItIsAccepted(t *testing.T) { mustPass(t, rememberLoss) }

func TestLossEndsWhenTheRecordsAreBack(t *testing.T) {
	mustPass(t, func(t *testing.T) error {
		c := lose(t, "a record vanishes", nil)
		if err := c.found(1000, nil); err != nil {
			return err
		}
		c.tamper(rowOf("key010"), counted([]byte("key010"), 11, 10))
		return errors.Join(c.s.syncTally(checkedPartition), c.scan(1000, nil))
	})
}

// A failed read is no loss, whether or not the tally is exact, and whatever was written meanwhile.
func TestFailedReadIsForgiven(t *testing.T) {
	for _, isExact := range []bool{true, false} {
		mustPass(t, func(t *testing.T) error {
			c := newChecked(t, nil)
			if c.fill(10); !isExact {
				c.s.amendAccount(checkedPartition, func(a *account) { a.staged.revise(0) })
			}
			if c.s.noteDamage(checkedPartition, record.ErrCorrupt, false); !c.s.HasLost(checkedPartition) {
				return errors.New("the partition is still served")
			}
			c.write("key001", 10)
			return errors.Join(c.restart(), c.scan(1000, nil))
		})
	}
}

func TestDropEndsLoss(t *testing.T) {
	mustPass(t, func(t *testing.T) error {
		c := lose(t, "a record vanishes", nil)
		if err := c.found(1000, nil); err != nil {
			return err
		}
		_, _, err := c.s.Drop(checkedPartition, nil)
		return errors.Join(err, c.crash(nil), c.scan(1000, nil))
	})
}

// neverFalseAlarm writes, purges, drops, scans and crashes at random. In the end the tally must still be exact.
func neverFalseAlarm(seed uint64) func(t *testing.T) error {
	return func(t *testing.T) error {
		rng, c := rand.New(rand.NewPCG(seed, 1)), newChecked(t, nil)
		write := func() {
			for range rng.IntN(40) {
				c.write(fmt.Sprintf("key%03d", rng.IntN(150)), []int{-1, 10, 10, 600}[rng.IntN(4)])
			}
		}
		for range 40 {
			var err error
			switch write(); rng.IntN(8) {
			case 0:
				err = c.crash(rng)
			case 1:
				err = c.restart()
			case 2:
				if err = c.restart(); err == nil {
					_, _, err = c.s.Drop(checkedPartition, nil)
					clear(c.stamps)
				}
			default:
				err = c.scan(5+rng.IntN(100), write)
			}
			if err != nil || len(c.alarms) > 0 {
				return fmt.Errorf("false alarm %v: %w", c.alarms, err)
			}
		}
		c.write("last", 10)
		if err := errors.Join(c.scan(1000, nil), c.restart()); err != nil {
			return err
		}
		c.tamper(rowOf("last"), nil)
		return c.found(1000, nil)
	}
}

func TestNoFalseAlarm(t *testing.T) {
	for seed := range uint64(10) {
		mustPass(t, neverFalseAlarm(seed))
	}
}

func findDaily(t *testing.T) error {
	c := lose(t, "a record goes back", func(o *Options) { o.VerifyEvery = time.Hour })
	if time.Sleep(time.Hour + time.Minute); !c.s.HasLost(checkedPartition) || c.s.Failure() != nil {
		return fmt.Errorf("the daily check has not found the loss, or has failed the store: %v", c.s.Failure())
	}
	return nil
}

func TestDailyCheckFindsLoss(t *testing.T) { mustPass(t, findDaily) }

func loseMetadata(t *testing.T) error {
	c, done := newChecked(t, func(o *Options) { o.VerifyEvery = time.Hour }), make(waiter, 1)
	c.s.PutMeta("fence", []byte("new"), done)
	if err := errors.Join(<-done, c.restart()); err != nil {
		return err
	}
	c.tamper([]byte("mfence"), checksumMeta("fence", []byte("old")))
	if time.Sleep(time.Hour + time.Minute); c.s.Failure() == nil {
		return errors.New("the daily check has passed")
	}
	if err := c.restart(); !errors.Is(err, ErrTableDamaged) {
		return fmt.Errorf("the store opens with a fence that has gone back: %v", err)
	}
	return nil
}

func TestLostMetadataIsFound(t *testing.T) { mustPass(t, loseMetadata) }

func TestLostTalliesAreFound(t *testing.T) {
	mustPass(t, func(t *testing.T) error {
		c := newChecked(t, nil)
		c.stop()
		c.tamper([]byte(talliesKey), nil)
		if err := c.open(); !errors.Is(err, ErrTableDamaged) {
			return fmt.Errorf("the store opens without its tallies: %v", err)
		}
		return nil
	})
}

// An earlier release writes without tallies, and drops the field that vouches for them.
func TestTalliesStartOverAfterAnEarlierRelease(t *testing.T) {
	mustPass(t, func(t *testing.T) error {
		c := lose(t, "a record vanishes", nil)
		c.stop()
		st, err := readState(c.table)
		st.Tallied = false
		if err := errors.Join(err, c.table.Apply([]Row{st.row()}), c.open(), c.scan(1000, nil)); err != nil {
			return err
		}
		if err := c.restart(); err != nil {
			return err
		}
		c.tamper(rowOf("key011"), nil)
		return c.found(1000, nil)
	})
}

func TestMutantsOfTallies(t *testing.T) {
	for _, m := range []struct {
		name, symptom string
		story         func(*testing.T) error
	}{
		{"tally.Pages", "has not found the loss", findByPagesUnderWrites},
		{"tally.Daily", "has not found the loss", findDaily},
		{"tally.Durable", "forgotten the loss", rememberLoss},
		{"tally.Metadata", "has gone back", loseMetadata},
		{"tally.LateWrites", "false alarm", neverFalseAlarm(0)},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return simulate(t, 0, m.story) }, m.name)
		})
	}
}

package archive

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/test/mutant"
)

// story runs a test in a rig of one node, and returns its error.
func story(t *testing.T, test func(*rig) error) func() error {
	return func() (err error) {
		simulate(t, 1, func(r *rig) { err = test(r) })
		return err
	}
}

// backUp writes a log object of a cluster, and a minute later a snapshot.
func (r *rig) backUp(cluster, snapshot string) {
	ctx := r.Context()
	_, err := new(backup.LogBuilder).Put(ctx, r.bucket, cluster, "n1", time.Now(), backup.LogHeader{Partitions: 1})
	r.check(err)
	time.Sleep(time.Minute)
	_, err = backup.New(backup.Options{
		Bucket: r.bucket, Cluster: cluster, Node: "n1", Partitions: testPartitions, Leaves: Leaves,
		Source: Source{Replica: &r.replica}, Patience: Patience, Look: time.Second,
		Logger: slog.New(slog.DiscardHandler),
	}).Take(ctx, snapshot, immediately)
	r.check(err)
}

// pruneBesideProduction has a node that keeps one snapshot prune a prefix that it shares with another name.
func pruneBesideProduction(r *rig) error {
	ctx, own := r.Context(), testFounding.ClusterID
	_, err := generation.Unregistered(r.bucket, "kai", 1).Register(ctx, testFounding)
	r.check(err)
	_, err = backup.Found(ctx, r.bucket, backup.Founded{Name: "production", Generation: 1, Cluster: "other"})
	r.check(err)
	production := backup.Generation{Name: "production", Number: 1, Cluster: "other"}
	for i := range uint32(3) {
		for _, cluster := range []string{own, "other", "unregistered"} {
			r.backUp(cluster, fmt.Sprint(cluster, i))
		}
		r.check(production.Wake(ctx, r.bucket, i+1))
	}
	time.Sleep(8 * 24 * time.Hour)
	foreign := func() (keys []string) {
		for _, prefix := range []string{
			"snapshots/other", "log/other", "clusters/production", "snapshots/unregistered", "log/unregistered",
		} {
			keys = append(keys, r.objects(prefix)...)
		}
		return keys
	}
	before := foreign()
	a := r.node(0, r.bucket)
	a.o.Keep = 1
	a.prune(ctx)
	if after := foreign(); !slices.Equal(before, after) {
		return fmt.Errorf("other clusters have %d of their %d objects left", len(after), len(before))
	}
	if len(r.objects("snapshots/"+own+"1")) > 0 || len(r.objects("log/"+own)) > 0 {
		return errors.New("the node has not pruned its own cluster")
	}
	return nil
}

func TestNodePrunesOnlyItsOwnName(t *testing.T) {
	if err := story(t, pruneBesideProduction)(); err != nil {
		t.Error(err)
	}
}

func TestMutantPrunesOtherNames(t *testing.T) {
	mutant.Catch(t, "other clusters have", story(t, pruneBesideProduction), "archive.OwnName")
}

// sleeper writes the backups of a cluster that wakes often, and prunes them with the default settings.
type sleeper struct {
	*rig
	generation backup.Founded
	// needs holds the objects that a restore needs, by its time.
	needs map[time.Time][]string
	// base holds the objects of the newest snapshot and of the log since.
	base []string
}

// resume seals the generation, if there is one, and registers the next.
func (s *sleeper) resume(origin string) {
	ctx, g := s.Context(), s.generation
	if g.Generation > 0 {
		_, err := backup.Seal(ctx, s.bucket, g.Name, backup.Sealed{
			Generation: g.Generation, Cluster: g.Cluster, Snapshot: origin, Hibernated: true,
		})
		s.check(err)
	}
	s.generation = backup.Founded{
		Name: testFounding.Name, Generation: g.Generation + 1, Cluster: fmt.Sprint("c", g.Generation+1),
		Founding: fmt.Appendf(nil, `{"snapshot":%q}`, origin),
	}
	_, err := backup.Found(ctx, s.bucket, s.generation)
	s.check(err)
}

// write adds a log object.
func (s *sleeper) write() {
	o, err := new(backup.LogBuilder).Put(
		s.Context(), s.bucket, s.generation.Cluster, "n1", time.Now(), backup.LogHeader{Partitions: 1})
	s.check(err)
	s.base = append(slices.Clone(s.base), o.Name)
	s.needs[time.Now()] = s.base
	time.Sleep(time.Minute)
}

// snapshot takes one, and returns its name.
func (s *sleeper) snapshot() string {
	name := time.Now().UTC().Format(nameTime)
	s.backUp(s.generation.Cluster, name)
	s.base = []string{"snapshots/" + name + "/MANIFEST"}
	return name
}

// prune returns an error if it has removed what a restore to a time of the last day needs.
func (s *sleeper) prune() error {
	a := s.node(0, s.bucket)
	a.o.Interval = time.Hour
	if a.prune(s.Context()); a.Status().LastError != "" {
		return errors.New(a.Status().LastError)
	}
	present := slices.Concat(s.objects("log/"), s.objects("snapshots/"))
	for at, keys := range s.needs {
		for _, key := range keys {
			if age := time.Since(at); age <= 24*time.Hour && !slices.Contains(present, key) {
				return fmt.Errorf("a restore to %s ago lacks %s", age, key)
			}
		}
	}
	return nil
}

// wakeForDays wakes a cluster every 40 minutes. kind returns how many snapshots a wake takes, and whether it then
// resumes on empty disks. The bucket must hold the last day, and be no larger after the third day than the second.
func wakeForDays(kind func(wake int) (snapshots int, empty bool)) func(*rig) error {
	const wakesPerDay = 36
	return func(r *rig) error {
		s := &sleeper{rig: r, needs: map[time.Time][]string{}}
		s.resume("")
		origin := s.snapshot()
		var sizes []int
		for wake := 1; wake <= 3*wakesPerDay; wake++ {
			next := time.Now().Add(24 * time.Hour / wakesPerDay)
			snapshots, empty := kind(wake)
			s.write()
			for range snapshots {
				origin = s.snapshot()
				s.write()
			}
			if snapshots == 0 {
				origin = backup.BaseOf(origin) + "/tails/" + s.generation.Cluster
			} else {
				origin = s.snapshot()
			}
			if time.Sleep(time.Until(next)); empty {
				s.resume(origin)
			}
			if wake%6 == 0 {
				if err := s.prune(); err != nil {
					return err
				}
			}
			if wake%wakesPerDay == 0 {
				sizes = append(sizes, len(r.objects("log/"))+len(r.objects("snapshots/")))
			}
		}
		if sizes[2] > sizes[1] {
			return fmt.Errorf("the bucket keeps growing: it has %v objects after each day", sizes)
		}
		return nil
	}
}

var (
	onEmptyDisks = wakeForDays(func(int) (int, bool) { return 1, true })
	// Each generation has more snapshots than KAI_BACKUP_KEEP.
	mostlyOnItsDisk = wakeForDays(func(wake int) (int, bool) { return 1, wake%18 == 3 })
	// Most generations end with a tail.
	mostlyKilled = wakeForDays(func(wake int) (int, bool) { return 4 * (wake % 4 / 3), true })
)

func TestWakesDoNotShortenTheLastDay(t *testing.T) {
	for name, test := range map[string]func(*rig) error{
		"on empty disks": onEmptyDisks, "mostly on its disk": mostlyOnItsDisk, "mostly killed": mostlyKilled,
	} {
		if err := story(t, test)(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWindowMutants(t *testing.T) {
	mutant.Catch(t, "ago lacks", story(t, onEmptyDisks), "archive.Window")
	mutant.Catch(t, "ago lacks log/", story(t, mostlyOnItsDisk), "archive.WindowLog")
	mutant.Catch(t, "ago lacks", story(t, mostlyKilled), "archive.WindowOrigin")
}

func TestOnlyARetentionOfADayHasAWindow(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		keep           int
		interval, want time.Duration
	}{
		{24, time.Hour, day}, {1, 7 * day, day}, {100_000, 365 * day, day},
		{23, time.Hour, 0}, {24, time.Minute, 0}, {24, 0, 0},
	} {
		if got := RestoreWindow(c.keep, c.interval); got != c.want {
			t.Errorf("%d snapshots every %s have a window of %s, want %s", c.keep, c.interval, got, c.want)
		}
	}
}

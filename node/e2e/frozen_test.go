//go:build linux

package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/test/frozen"
	"kai/node/internal/test/rig"
)

// These tests open what earlier releases have stored. They need none of those releases' binaries.

const fixtures = "testdata/frozen"

// thawed is an unpacked fixture.
type thawed struct {
	frozen.Contents
	t   *testing.T
	dir string
	env []string // of nodes and commands
	// afterFlush returns a copy of this build whose clock is past the pending flushes of all fixtures.
	afterFlush func() (string, error)
}

// eachFixture runs a subtest on a fresh copy of each fixture that suits it.
func eachFixture(t *testing.T, suits func(frozen.Contents) bool, test func(*thawed)) {
	rig.Wanted(t)
	archives, _ := filepath.Glob(filepath.Join(fixtures, "*"+frozen.Extension)) // the pattern is valid
	later := filepath.Join(t.TempDir(), "kai")
	afterFlush := sync.OnceValues(func() (string, error) {
		return later, rig.CopyWithWrongClock(os.Getenv("KAI_E2E_BIN"), later, time.Until(frozen.FlushDue)+time.Hour)
	})
	suited := 0
	for _, archive := range archives {
		contents, err := frozen.Describe(archive)
		if err != nil {
			t.Fatal(err)
		}
		if !suits(contents) {
			continue
		}
		suited++
		t.Run(strings.TrimSuffix(filepath.Base(archive), frozen.Extension), func(t *testing.T) {
			t.Parallel()
			f := thaw(t, archive)
			f.afterFlush = afterFlush
			test(f)
		})
	}
	if suited == 0 {
		t.Fatal("no fixture suits this test")
	}
}

func thaw(t *testing.T, archive string) *thawed {
	f := &thawed{t: t, dir: t.TempDir()}
	var err error
	f.Contents, err = frozen.Unpack(archive, f.dir)
	f.check(err)
	f.check(os.MkdirAll(f.bucket(), 0o755)) // the first build had no backups
	f.env = []string{
		"KAI_CLUSTER=" + frozen.Cluster, "KAI_BACKUP_URL=file://" + f.bucket(), "KAI_BACKUP_KEY=" + frozen.BackupKey,
	}
	return f
}

func (f *thawed) bucket() string          { return filepath.Join(f.dir, frozen.BucketDir) }
func (f *thawed) disk(name string) string { return filepath.Join(f.dir, name) }

func (f *thawed) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// kai runs a command with the fixture's bucket, and returns its standard output.
func (f *thawed) kai(args ...string) string {
	f.t.Helper()
	return commandOf(f.t, "", f.env, args...)
}

// nodesOn prepares a node for each of the named disks. A disk that the fixture lacks is empty.
func (f *thawed) nodesOn(disks ...string) *cluster {
	c := prepare(f.t, len(disks), append(slices.Clone(f.env), fmt.Sprint("KAI_PARTITIONS=", frozen.Partitions),
		"KAI_FLUSH_ALL=true", "KAI_MEMORY_LIMIT=256MiB")...)
	for i, name := range disks {
		c.Nodes[i].Data = f.disk(name)
	}
	return c
}

// mustServe reads every key through a node, also the absent ones.
func (f *thawed) mustServe(c *cluster, node int, want frozen.Records) {
	f.t.Helper()
	keys := maps.Clone(f.Records)
	maps.Copy(keys, want)
	for _, key := range f.Absent {
		keys[key] = frozen.Record{}
	}
	var gets []rig.Command
	for key := range keys {
		gets = append(gets, rig.Command{Verb: "gets", Key: key})
	}
	for i, r := range c.Client(node).Pipeline(gets) {
		key := gets[i].Key
		w, present := want[key]
		if !present {
			if r.Word != "END" {
				f.t.Fatalf("%s must be absent: %.200v", key, r)
			}
			continue
		}
		got := frozen.Record{Digest: frozen.Digest(r.Value), Flags: r.Flags, Expires: w.Expires}
		if w.Token != 0 {
			got.Token = r.Token
		}
		if r.Word != "VALUE" || got != w {
			f.t.Fatalf("%s is %+v, want %+v: %.200v", key, got, w, r)
		}
	}
}

// mustExport fails unless kai export with these arguments gives exactly the wanted records.
func (f *thawed) mustExport(want frozen.Records, args ...string) {
	f.t.Helper()
	missing := maps.Clone(want)
	for line := range strings.Lines(f.kai(append([]string{"export"}, args...)...)) {
		var r struct {
			Key, Value string
			Binary     []byte `json:"value_base64"`
			Flags      uint32
			Expires    int64
		}
		f.check(json.Unmarshal([]byte(line), &r))
		w := missing[r.Key]
		got := frozen.Record{
			Digest: frozen.Digest(r.Value + string(r.Binary)), Flags: r.Flags, Expires: r.Expires, Token: w.Token,
		}
		if got != w {
			f.t.Fatalf("kai export %v: %s is %+v, want %+v", args, r.Key, got, w)
		}
		delete(missing, r.Key)
	}
	if len(missing) > 0 {
		f.t.Fatalf("kai export %v lacks %v", args, slices.Sorted(maps.Keys(missing)))
	}
}

// mustLiveOn reads every key of a started cluster, changes old records, and verifies a new snapshot. It returns what
// the cluster then holds.
func (f *thawed) mustLiveOn(c *cluster, want frozen.Records) frozen.Records {
	f.t.Helper()
	c.awaitVersion(latestVersion, 0)
	f.mustServe(c, len(c.Nodes)-1, want)

	want, cl := maps.Clone(want), c.Client(0)
	for key, value := range map[string]string{"new": "v", "small-0": "v", "large-700000": strings.Repeat("v", 9000)} {
		must(f.t, cl, "STORED", rig.Command{Verb: "set", Key: key, Value: value})
		want[key] = frozen.Record{Digest: frozen.Digest(value)}
	}
	must(f.t, cl, "DELETED", rig.Command{Verb: "delete", Key: "small-1"})
	delete(want, "small-1")
	touched := frozen.Record{Digest: want["large-100000"].Digest, Expires: 4_100_000_000}
	must(f.t, cl, "TOUCHED", rig.Command{Verb: "touch", Key: "large-100000", TTL: int(touched.Expires)})
	want["large-100000"] = touched

	f.kai("backup", "create", "--name", "next", "--admin", c.Nodes[0].Admin(), "--wait", "2m")
	f.kai("backup", "verify", "next", "--read-data")
	f.mustExport(want, "--snapshot", "next")
	return want
}

// killAndStartAs restarts all nodes from their commit logs, with a binary.
func (c *cluster) killAndStartAs(bin string) {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Kill()
	}
	c.useBuild(bin)
	c.MustStart(c.Nodes...)
}

// mustFlushWhenDue restarts the nodes after the time of the pending flush, if the fixture has one.
func (f *thawed) mustFlushWhenDue(c *cluster) {
	f.t.Helper()
	if f.FlushDue.IsZero() || runtime.GOARCH != "amd64" { // the rig changes clocks only there
		return
	}
	later, err := f.afterFlush()
	f.check(err)
	c.killAndStartAs(later)
	f.mustServe(c, 0, nil)
}

// isLarge reports whether a fixture has enough data for a node to serve while it loads, which makes it costly to read.
func isLarge(c frozen.Contents) bool {
	_, found := c.Records["ballast-0"]
	return found
}

// TestFrozenDisks starts a cluster on the data directories of each fixture, at other addresses and paths.
func TestFrozenDisks(t *testing.T) {
	eachFixture(t, func(c frozen.Contents) bool { return len(c.Disks) > 0 }, func(f *thawed) {
		c := f.nodesOn(f.Disks...).found()
		want := f.mustLiveOn(c, f.Records)
		c.killAndStartAs("")
		f.mustServe(c, 0, want)
		f.mustFlushWhenDue(c)
	})
}

func TestFrozenBuckets(t *testing.T) {
	eachFixture(t, func(c frozen.Contents) bool { return c.InBucket != nil && !isLarge(c) }, startFromBucket)
}

func TestUpgradeFromLargeFrozenBuckets(t *testing.T) { eachFixture(t, isLarge, startFromBucket) }

// startFromBucket verifies the named snapshots, and starts an empty node from the bucket.
func startFromBucket(f *thawed) {
	for name, want := range f.Snapshots {
		f.kai("backup", "verify", name, "--read-data")
		f.mustExport(want, "--snapshot", name)
	}
	if !f.Ended {
		f.kai("backup", "seal", "--lost", "--confirm", frozen.Cluster, "--wait", "0s")
	}
	c := f.nodesOn("empty").found()
	if f.mustLiveOn(c, f.InBucket); f.Ended { // seal --lost cancels a pending flush
		f.mustFlushWhenDue(c)
	}
}

func TestFrozenLogsFold(t *testing.T) {
	eachFixture(t, func(c frozen.Contents) bool { return c.Log && !isLarge(c) }, foldLog)
}

func TestUpgradeFoldsLargeFrozenLogs(t *testing.T) { eachFixture(t, isLarge, foldLog) }

// foldLog makes a snapshot of the latest point of the continuous backup.
func foldLog(f *thawed) {
	ctx := f.t.Context()
	dir, err := backup.OpenDir(f.bucket(), false)
	f.check(err)
	defer func() { _ = dir.Close() }()
	raw, err := base64.StdEncoding.DecodeString(frozen.BackupKey)
	f.check(err)
	b := &backup.Bucket{Bucket: dir}
	b.Key, err = backup.NewKey(raw)
	f.check(err)
	generation, _, err := backup.Generations(ctx, b, frozen.Cluster)
	f.check(err)
	all, err := backup.List(ctx, b)
	f.check(err)
	sources, err := backup.PlanSources(all, *generation, time.Time{})
	f.check(err)
	point, err := continuous.Open(ctx, b, continuous.Target{Base: sources.Base, Cluster: generation.Cluster}, nil)
	f.check(err)
	f.check(point.Gap)
	_, err = point.Fold(ctx, "folded", nil)
	f.check(err)
	f.kai("backup", "verify", "folded", "--read-data")
	f.mustExport(f.InBucket, "--snapshot", "folded")
}

func hasThreeDisks(c frozen.Contents) bool { return len(c.Disks) == 3 }

// TestFrozenDisksExport reads the directory that has missed writes together with either of the others.
func TestFrozenDisksExport(t *testing.T) {
	eachFixture(t, hasThreeDisks, func(f *thawed) {
		for _, other := range []string{frozen.Stopped, frozen.Killed} {
			f.mustExport(f.Records, "--from", f.disk(frozen.Behind), "--from", f.disk(other))
		}
	})
}

// TestUpgradeHealsFrozenDisks removes records from tables, as a failed compaction of an earlier release did. Tallies
// must reveal that, and must not accuse a sound disk. Without tallies, two nodes lose the same records, and repair must
// copy them from the third.
func TestUpgradeHealsFrozenDisks(t *testing.T) {
	eachFixture(t, hasThreeDisks, func(f *thawed) {
		c := f.nodesOn(frozen.Stopped, frozen.Behind, frozen.Killed)
		harmed := c.Nodes[:1] // a partition with damage on two nodes would have no quorum
		if !f.Tallies {
			harmed = c.Nodes[:2]
		}
		for _, n := range harmed {
			if c.rowsWith(n, "small-", false) == c.rowsWith(n, "small-", true) {
				f.t.Fatalf("the table of node %s has lost no row", n.Name)
			}
		}
		since := c.found().passes()
		if f.Tallies {
			c.awaitRepairs(c.Nodes[0], 1)
		}
		rig.Eventually(f.t, 3*rig.Slow, "the replicas are identical", func() error { return c.alike(since) })
		for i, n := range c.Nodes {
			f.mustServe(c, i, f.Records)
			if i >= len(harmed) && repairsOf(n) > 0 {
				f.t.Errorf("node %s has reported damage on a sound disk", n.Name)
			}
		}
	})
}

// A release must add its fixtures.
func TestReleasedBuildIsFrozen(t *testing.T) {
	contents, err := frozen.Describe(filepath.Join(fixtures, rig.ReleasedName+"-killed"+frozen.Extension))
	if err != nil || contents.Commit != rig.ReleasedBuild {
		t.Fatalf("no fixture is of commit %s; see \"After a release\" in .ci/DESIGN.md: %v", rig.ReleasedBuild, err)
	}
}

package main

import (
	"bytes"
	"encoding/base64"
	"log/slog"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node"
	"kai/node/internal/bucket/archive"
)

func withBackupKeys(seeds ...byte) map[string]string {
	var keys []string
	for _, seed := range seeds {
		keys = append(keys, base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{seed}, backup.KeySize)))
	}
	return map[string]string{"KAI_BACKUP_KEY": strings.Join(keys, ",")}
}

// keyedBucket is a bucket that a test writes with any key, and at any time.
type keyedBucket struct {
	*testing.T
	url string
}

func (k keyedBucket) check(err error) {
	k.Helper()
	if err != nil {
		k.Fatal(err)
	}
}

func (k keyedBucket) open(keys ...byte) *backup.Bucket {
	c, err := node.Load(withBackupKeys(keys...))
	k.check(err)
	b, err := node.OpenBucket(k.Context(), c, k.url, true)
	k.check(err)
	k.Cleanup(func() { _ = b.Close() })
	return b
}

func (k keyedBucket) snapshot(name string, cut time.Time, keys ...byte) {
	b := k.open(keys...)
	begin := backup.Begin{Cluster: "c", Snapshot: name, Partitions: 4, Leaves: archive.Leaves, Cut: cut}
	k.check(backup.Announce(k.Context(), b, &begin, time.Since(cut)+time.Hour))
	_, err := backup.New(backup.Options{
		Bucket: b, Cluster: "c", Node: "n1", Partitions: 4, Leaves: archive.Leaves, Source: few{},
		Logger: slog.New(slog.DiscardHandler),
	}).Take(k.Context(), name, func(int) time.Duration { return 0 })
	k.check(err)
}

func (k keyedBucket) expect(environ map[string]string, args string, code int, said string) {
	k.Helper()
	got, out, errs := command(k.T, environ, nil, append(strings.Fields("backup "+args), "--url", k.url)...)
	if got != code || !strings.Contains(out+errs, said) {
		k.Errorf("%s: exit code %d, and no %q in:\n%s%s", args, got, said, out, errs)
	}
}

func TestOldKeyIsNeededUntilPruned(t *testing.T) {
	b, now, ring := keyedBucket{t, "file://" + t.TempDir()}, time.Now(), withBackupKeys(2, 1)
	b.snapshot("old", now.Add(-3*time.Hour), 1)
	b.snapshot("new", now.Add(-2*time.Hour), 2, 1)
	_, err := new(backup.LogBuilder).Put(t.Context(), b.open(1, 2), "c", "n2", now.Add(-time.Hour),
		backup.LogHeader{Partitions: 4})
	b.check(err)
	b.expect(ring, "verify old --read-data", exitOK, "")
	b.expect(ring, "show old", exitOK, "manifest signed")
	b.expect(withBackupKeys(2), "verify old --read-data", exitFailure, "add that key to KAI_BACKUP_KEY")
	b.expect(withBackupKeys(2), "keys", exitOK, "needed, but not in KAI_BACKUP_KEY")
	b.expect(ring, "keys", exitOK, "needed until")
	b.expect(ring, "prune --keep 1", exitOK, "removed 1 snapshot")
	b.expect(ring, "keys", exitOK, "needed until") // by the log
	b.snapshot("newer", now, 2, 1)
	b.expect(ring, "prune --keep 1", exitOK, "removed 1 snapshot")
	b.expect(ring, "keys", exitOK, "unused: can be removed")
	b.expect(ring, "keys -o json", exitOK, `"removable": true`)
	b.expect(withBackupKeys(2), "verify --read-data", exitOK, "")
}

func TestKeyOfTheOnlySnapshotIsNeeded(t *testing.T) {
	b, ring := keyedBucket{t, "file://" + t.TempDir()}, withBackupKeys(2, 1)
	b.snapshot("last", time.Now().Add(-time.Hour), 1)
	_, err := backup.Seal(t.Context(), b.open(1), "kai", backup.Sealed{Generation: 1, Cluster: "c", Snapshot: "last"})
	b.check(err)
	b.expect(ring, "keys", exitOK, "needed until")
	b.snapshot("next", time.Now(), 2, 1)
	b.expect(ring, "keys", exitOK, "needed only to restore last")
}

func TestPruneByAge(t *testing.T) {
	b := keyedBucket{t, "file://" + t.TempDir()}
	for i, name := range []string{"a", "b", "c", "d"} { // two on each of two days
		b.snapshot(name, time.Date(2026, 3, 1, 1+12*i, 0, 0, 0, time.UTC))
	}
	daily := map[string]string{"KAI_BACKUP_KEEP": "1", "KAI_BACKUP_KEEP_DAILY": "2"}
	b.expect(daily, "prune --dry-run", exitOK, "would remove 1 snapshot")
	b.expect(daily, "prune --dry-run --keep-daily 1", exitOK, "would remove 2 snapshots")
	b.expect(daily, "prune --dry-run --keep-hourly 3", exitOK, "would remove 0 snapshots")
	b.expect(nil, "prune --keep-weekly -1", exitUsage, "--keep-weekly")
}

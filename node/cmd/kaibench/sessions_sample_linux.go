package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sessionBytes is the mean size of a session as Kai stores it: its key, a header of 44 bytes, and its value.
const sessionBytes = sessionKeyLen + 44 + meanSession

// volumeCounts are the means of the three volumes, in bytes.
type volumeCounts struct{ used, read, written float64 }

// sessionSample is the state of a system and its load at one time.
type sessionSample struct {
	at time.Time
	volumeCounts
	cpu             time.Duration // of all servers
	created, purged float64
	// uploaded and downloaded are the bytes of snapshots. Release 0.6.0 does not count the latter.
	uploaded, downloaded float64
}

func (r *sessionsRun) sampleVolumes() (mean volumeCounts, err error) {
	const sector = 512
	for _, z := range r.region.zones {
		var fs unix.Statfs_t
		var file unix.Stat_t
		if err := unix.Statfs(z.volume, &fs); err != nil {
			return mean, fmt.Errorf("statfs %s: %w", z.volume, err)
		}
		if err := unix.Stat(z.volume, &file); err != nil {
			return mean, fmt.Errorf("stat %s: %w", z.volume, err)
		}
		device := uint64(file.Dev)
		text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(device), unix.Minor(device)))
		if err != nil {
			return mean, err
		}
		var other, read, written float64
		if _, err := fmt.Sscan(string(text), &other, &other, &read, &other, &other, &other, &written); err != nil {
			return mean, fmt.Errorf("cannot read the counters of %s: %w", z.volume, err)
		}
		mean.used += float64(fs.Blocks-fs.Bfree) * float64(fs.Bsize) / zoneCount
		mean.read += read * sector / zoneCount
		mean.written += written * sector / zoneCount
	}
	return mean, nil
}

func (r *sessionsRun) sample(ctx context.Context) (s sessionSample, err error) {
	counters := map[string]*float64{}
	if !isRedis(r.system.name) {
		counters["kai_repair_purged"] = &s.purged
	}
	if r.system.name == zonesKai {
		counters["kai_backup_bytes"], counters["kai_backup_downloaded_bytes"] = &s.uploaded, &s.downloaded
	}
	for name, value := range counters {
		if *value, err = stat(ctx, r.system.targets, name); err != nil {
			return s, err
		}
	}
	s.volumeCounts, err = r.sampleVolumes()
	s.used -= r.result.empty.used
	s.at, s.cpu, s.created = time.Now(), r.system.cpu(), float64(r.load.created.Load())
	return s, err
}

// since is the progress line for the time from an earlier sample.
func (s sessionSample) since(earlier sessionSample) string {
	seconds := s.at.Sub(earlier.at).Seconds()
	return fmt.Sprintf(
		"%.0f sessions/s, %.0f purged/s, %.2f cores; a volume holds %.0f MB, writes %.1f and reads %.1f MB/s",
		(s.created-earlier.created)/seconds, (s.purged-earlier.purged)/seconds, (s.cpu-earlier.cpu).Seconds()/seconds,
		s.used/1e6, (s.written-earlier.written)/seconds/1e6, (s.read-earlier.read)/seconds/1e6)
}

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// sessionCounter is a figure that only grows. Each is the sum over the three servers or volumes.
type sessionCounter int

const (
	sessionsCreated sessionCounter = iota
	requestsFailed
	roundTripsStalled
	cpuMicroseconds
	contextSwitches
	bytesRead
	bytesWritten

	// Only Kai has the others.
	bytesAllocated
	recordsPurged
	snapshotBytesUploaded
	logBytesUploaded
	bytesDownloaded
	sessionCounters
)

// kaiMetrics are the counters that Kai's /metrics provides.
var kaiMetrics = map[string]sessionCounter{
	"go_memstats_alloc_bytes_total":     bytesAllocated,
	"kai_repair_purged_total":           recordsPurged,
	"kai_backup_bytes_total":            snapshotBytesUploaded,
	"kai_backup_log_bytes_total":        logBytesUploaded,
	"kai_backup_downloaded_bytes_total": bytesDownloaded,
}

// sessionSample is the state of a cluster and its load at one time.
type sessionSample struct {
	at     time.Time
	used   float64 // bytes on the volumes
	counts [sessionCounters]float64
}

// sample is sampleMachine with Kai's own counters.
func (r *sessionsRun) sample(ctx context.Context) (sessionSample, error) {
	s, err := r.sampleMachine()
	for _, admin := range r.cluster.admins {
		err = errors.Join(err, s.addMetrics(ctx, admin))
	}
	return s, err
}

// sampleMachine reads the counters of the load and of the kernel, which costs the servers nothing.
func (r *sessionsRun) sampleMachine() (sessionSample, error) {
	volumes, err := r.sampleVolumes()
	s := sessionSample{at: time.Now(), used: volumes.used - r.empty.used}
	s.counts[bytesRead], s.counts[bytesWritten] = volumes.read, volumes.written
	s.counts[sessionsCreated], s.counts[requestsFailed] = float64(r.load.created.Load()), float64(r.load.failed.Load())
	s.counts[roundTripsStalled] = float64(r.load.stalled.Load())
	for _, p := range r.cluster.procs {
		s.counts[cpuMicroseconds] += float64((p.cpu() + p.childrenCPU()).Microseconds())
		s.counts[contextSwitches] += float64(p.contextSwitches())
	}
	return s, err
}

// addMetrics adds the counters of the Kai node with that admin port.
func (s *sessionSample) addMetrics(ctx context.Context, admin string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	res, err := adminGet(ctx, admin, "/metrics")
	if err != nil {
		return err
	}
	defer func() { _ = res.Body.Close() }()
	found, lines := 0, bufio.NewScanner(res.Body)
	for lines.Scan() {
		name, text, _ := strings.Cut(lines.Text(), " ")
		if counter, ok := kaiMetrics[name]; ok {
			value, err := strconv.ParseFloat(text, 64)
			if err != nil {
				return fmt.Errorf("metric %s: %w", name, err)
			}
			s.counts[counter] += value
			found++
		}
	}
	if found != len(kaiMetrics) {
		err = fmt.Errorf("%s has %d of the %d expected metrics (%s)", admin, found, len(kaiMetrics), res.Status)
	}
	return errors.Join(err, lines.Err())
}

// childrenCPU is the processor time of the children that have ended, such as those that rewrite Valkey's log
// (proc_pid_stat(5), fields 16 and 17).
func (p *process) childrenCPU() (sum time.Duration) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid)) // alive reports a process that has ended
	if fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]); len(fields) >= 15 {
		for _, field := range fields[13:15] {
			ticks, _ := strconv.Atoi(string(field))
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return sum
}

// contextSwitches counts those of the process's present threads, voluntary or not.
func (p *process) contextSwitches() (sum int64) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.cmd.Process.Pid)) // alive reports a process that has ended
	for _, thread := range threads {
		status := "task/" + thread.Name() + "/status"
		sum += p.procField(status, "voluntary_ctxt_switches:") + p.procField(status, "nonvoluntary_ctxt_switches:")
	}
	return sum
}

// volumeCounts are the sums of the three volumes, in bytes.
type volumeCounts struct{ used, read, written float64 }

func (r *sessionsRun) sampleVolumes() (sum volumeCounts, err error) {
	const sector = 512
	for _, z := range r.region.zones {
		var fs unix.Statfs_t
		var file unix.Stat_t
		if err := unix.Statfs(z.volume, &fs); err != nil {
			return sum, fmt.Errorf("statfs %s: %w", z.volume, err)
		}
		if err := unix.Stat(z.volume, &file); err != nil {
			return sum, fmt.Errorf("stat %s: %w", z.volume, err)
		}
		device := uint64(file.Dev)
		text, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(device), unix.Minor(device)))
		if err != nil {
			return sum, err
		}
		var other, read, written float64
		if _, err := fmt.Sscan(string(text), &other, &other, &read, &other, &other, &other, &written); err != nil {
			return sum, fmt.Errorf("cannot read the counters of %s: %w", z.volume, err)
		}
		sum.used += float64(fs.Blocks-fs.Bfree) * float64(fs.Bsize)
		sum.read += read * sector
		sum.written += written * sector
	}
	return sum, nil
}

package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"kai/node/internal/test/cgroup"
)

// sessionsPlan is what "kaibench sessions" was asked to do. Of plan it uses the systems, their binaries and dir.
type sessionsPlan struct {
	plan
	memory       uint64        // of each Kai node
	ttl          time.Duration // of a session in Kai
	lifetimes    int
	conns, depth int
	paced        time.Duration // for the latencies
	// interval and purgeAfter stand for the modules' hour and ten minutes.
	interval, purgeAfter time.Duration
	small                bool // also run Kai with a tenth of the data
}

// sessionsCommand is "kaibench sessions".
func sessionsCommand(ctx context.Context, args []string, out, note io.Writer) error {
	p, err := parseSessionsPlan(args, note)
	if err != nil {
		return err
	}
	if err := checkRegionTools(); err != nil {
		return err
	}
	for _, name := range p.systems {
		if why := missing(name, p.binary(name)); why != "" {
			return errors.New(why)
		}
	}
	ctx, stop := outliveTerminal(ctx)
	defer stop()
	report := sessionsReport{
		command: shellJoin(append([]string{"kaibench", "sessions"}, args...)), machine: machine(p.dir), plan: p,
	}
	for _, name := range p.systems {
		r := &sessionsRun{sessionsPlan: p, note: note, result: sessionsResult{system: name}}
		if err := r.inRegion(ctx, r.measureFull); err != nil {
			return err
		}
		report.results = append(report.results, r.result)
		if name != zonesKai || !p.small {
			continue
		}
		full, r := r.result, &sessionsRun{sessionsPlan: p, note: note, result: sessionsResult{system: name}}
		if err := r.inRegion(ctx, func(ctx context.Context) error { return r.measureSmall(ctx, full) }); err != nil {
			return err
		}
		report.small = &r.result
	}
	report.print(out)
	return report.verdict()
}

func parseSessionsPlan(args []string, note io.Writer) (*sessionsPlan, error) {
	p := &sessionsPlan{}
	all := []string{zonesKai, redisName + waiting}
	fs := flag.NewFlagSet("kaibench sessions", flag.ContinueOnError)
	fs.StringVar(&p.kai, "kai", "bin/kai", "path of the kai binary")
	fs.StringVar(&p.earlier, "earlier", "", "path of another kai binary, which is measured too")
	fs.StringVar(&p.redis, "redis", "redis-server", "path of the Redis server")
	fs.StringVar(&p.dir, "dir", "bin", "directory for the volumes' images and the bucket, with 40 GB free")
	memory := fs.Uint64("memory", 256, "memory of each Kai node, in MiB")
	fs.DurationVar(&p.ttl, "ttl", 195*time.Second, "expiry of a session; Redis gets a fifth of it")
	fs.IntVar(&p.lifetimes, "lifetimes", 4, "length of a run; the second half is measured")
	fs.IntVar(&p.conns, "conns", 48, "connections")
	fs.IntVar(&p.depth, "depth", 8, "requests that a connection pipelines while the rate is measured")
	fs.DurationVar(&p.paced, "paced", 30*time.Second, "time for the latencies")
	fs.DurationVar(&p.interval, "interval", time.Minute, "KAI_BACKUP_INTERVAL")
	fs.DurationVar(&p.purgeAfter, "purge-after", 10*time.Second, "KAI_PURGE_AFTER")
	fs.BoolVar(&p.small, "small", true, "check the sizing formulas with a tenth of the data too")
	systems := fs.String("systems", strings.Join(all, ","), "systems to measure")
	if err := parse(fs, args, note); err != nil {
		return nil, err
	}
	if err := p.choose(*systems, all); err != nil {
		return nil, err
	}
	if p.earlier != "" {
		p.systems = slices.Insert(p.systems, 1, zonesKai+earlier)
	}
	p.memory = *memory << 20
	switch {
	case *memory < 256 || p.conns < zoneCount || p.depth < 1:
		return nil, usagef("-memory must be at least 256, -conns at least %d, and -depth positive", zoneCount)
	case p.ttl < shortestTTL || p.lifetimes < 4:
		return nil, usagef("-ttl must be at least %v, and -lifetimes at least 4", shortestTTL)
	case p.paced <= 0 || p.purgeAfter <= 0 || p.interval < time.Minute:
		return nil, usagef("-paced and -purge-after must be positive, and -interval at least a minute")
	}
	return p, nil
}

// partitions gives each partition the share of the write buffer that it has in the modules' nodes.
func (p *sessionsPlan) partitions() int {
	switch {
	case p.memory < 512<<20:
		return 128
	case p.memory < 1<<30:
		return 512
	}
	return 1024
}

// activeShare is the part of a node's memory that the sessions in use would fill.
const activeShare = 8

// pacedPerConn is the most requests a second that a connection sends for the latencies. More would wait for each other.
const pacedPerConn = 50

// shortestTTL is well above expiryMargin.
const shortestTTL = 9 * time.Second

// shortened returns a fifth of an expiry.
func shortened(ttl time.Duration) time.Duration {
	return max(ttl/5, shortestTTL).Round(time.Second)
}

// sessionsRun is one system's part of that plan.
type sessionsRun struct {
	*sessionsPlan
	note   io.Writer
	region region
	system *system
	load   *sessionLoad
	result sessionsResult
}

func (r *sessionsRun) progress(format string, args ...any) {
	_, _ = fmt.Fprintf(r.note, r.result.system+": "+format+"\n", args...)
}

// inRegion starts the system on new volumes, measures it, and removes everything.
func (r *sessionsRun) inRegion(ctx context.Context, measure func(context.Context) error) error {
	r.system = &system{name: r.result.system, zonePort: firstPort, env: []string{
		fmt.Sprint("KAI_MEMORY_LIMIT=", r.memory), fmt.Sprint("KAI_BACKUP_INTERVAL=", r.interval),
		fmt.Sprint("KAI_PURGE_AFTER=", r.purgeAfter), fmt.Sprint("KAI_PARTITIONS=", r.partitions()),
	}}
	r.progress("starting in three zones")
	err := r.start(ctx)
	if err == nil {
		err = cmp.Or(measure(ctx), r.system.alive())
	}
	if r.load != nil {
		r.load.close()
	}
	r.system.close()
	if ctx.Err() != nil {
		err = context.Cause(ctx) // any other error follows from it
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", r.result.system, err)
	}
	return errors.Join(err, r.region.close())
}

func (r *sessionsRun) start(ctx context.Context) (err error) {
	if err := r.region.create(r.dir); err != nil {
		return err
	}
	s := r.system
	s.zones = r.region.zones
	if r.result.empty, err = r.sampleVolumes(); err != nil {
		return err
	}
	if err := s.launch(ctx, r.binary(s.name), r.region.dir); err != nil {
		return err
	}
	if !isRedis(s.name) {
		if err := cmp.Or(r.confine(), s.awaitSnapshot(ctx)); err != nil {
			return err
		}
	}
	r.load, err = dialSessions(ctx, s.targets, dialectOf(s.name), r.conns)
	r.load.active = int(r.memory / activeShare / sessionBytes)
	return err
}

// confine limits the memory of each node, and with that its page cache.
func (r *sessionsRun) confine() error {
	for n, p := range r.system.procs {
		group := r.region.zones[n].throttle
		limit := filepath.Join(string(group), "memory.max")
		if _, err := os.Stat(limit); err == nil { // cgroup v2 has one hierarchy
			if err := os.WriteFile(limit, fmt.Append(nil, r.memory), 0); err != nil {
				return err
			}
			continue
		}
		group, err := cgroup.LimitMemory(filepath.Base(r.region.dir)+"-"+p.name, r.memory)
		if err != nil {
			return fmt.Errorf("cannot limit a node's memory: %w", err)
		}
		r.region.undo = append(r.region.undo, group.Remove)
		if err := group.Add(p.cmd.Process.Pid); err != nil {
			return err
		}
	}
	return nil
}

// runFor has the load run for a time.
func (r *sessionsRun) runFor(ctx context.Context, d time.Duration, rate float64, depth int) error {
	limited, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return cmp.Or(r.load.run(limited, rate, depth), ctx.Err())
}

// runWarmingUp is runFor. An unlimited load is slowed during the warm-up, to half of the rate with which it begins:
// nothing is removed yet, so a system would take more than it can sustain, and pay for that while it is measured.
func (r *sessionsRun) runWarmingUp(ctx context.Context, total, warmUp time.Duration, rate float64) error {
	if rate > 0 {
		return r.runFor(ctx, total, rate, r.depth)
	}
	trial := warmUp / 10
	if err := r.runFor(ctx, trial, 0, r.depth); err != nil {
		return err
	}
	if err := r.runFor(ctx, warmUp-trial, float64(r.load.created.Load())/trial.Seconds()/2, r.depth); err != nil {
		return err
	}
	return r.runFor(ctx, total-warmUp, 0, r.depth)
}

// measureFull measures the rate that the system sustains, and then its latencies at half of that rate.
func (r *sessionsRun) measureFull(ctx context.Context) error {
	r.load.ttl = r.ttl
	if isRedis(r.system.name) { // it is faster, and would need several times the memory
		r.load.ttl = shortened(r.ttl)
	}
	if err := r.sustain(ctx, 0); err != nil {
		return err
	}
	rate := r.result.rate() / 2
	r.progress("latencies at %.0f sessions/s", rate)
	if more := int(rate)*len(sessionSteps)/pacedPerConn - r.conns; more > 0 {
		if err := r.load.addClients(ctx, r.system.targets, dialectOf(r.system.name), more); err != nil {
			return err
		}
	}
	if err := r.runFor(ctx, r.paced, rate, 1); err != nil {
		return err
	}
	for _, c := range r.load.clients {
		for kind, latencies := range c.latencies {
			r.result.latencies[kind] = append(r.result.latencies[kind], latencies...)
		}
	}
	r.noteFailures()
	return nil
}

// measureSmall runs at half the rate and a fifth of the lifetime of a full run.
func (r *sessionsRun) measureSmall(ctx context.Context, full sessionsResult) error {
	r.load.ttl, r.load.active = shortened(r.ttl), r.load.active/10
	err := r.sustain(ctx, full.rate()/2)
	r.noteFailures()
	return err
}

func (r *sessionsRun) noteFailures() {
	r.result.failed = r.load.failed.Load()
	if first := r.load.firstFailure.Load(); first != nil {
		r.progress("%d requests failed, the first with: %v", r.result.failed, *first)
	}
}

// sustain runs the load for all its lifetimes, and samples the system meanwhile. For Kai, a lifetime counts as at least
// the time between two snapshots, in which it purges once.
func (r *sessionsRun) sustain(ctx context.Context, rate float64) error {
	const sampleEvery, reportEvery = 2 * time.Second, 15
	cycle := r.load.ttl + r.load.ttl/10 // a session is in use for part of its life
	if !isRedis(r.system.name) {
		cycle = max(cycle, r.interval)
	}
	total, unpurged := time.Duration(r.lifetimes)*cycle, r.load.ttl
	if !isRedis(r.system.name) {
		unpurged += r.interval + r.purgeAfter
	}
	r.result.ttl, r.result.active = r.load.ttl, r.load.active
	r.progress("sessions expire after %v, and the run takes %v", r.load.ttl, total)
	running, stop := context.WithCancelCause(ctx)
	go func() { stop(r.runWarmingUp(ctx, total, min(unpurged, total/3), rate)) }()
	var failure error
	for began := time.Now(); pause(running, sampleEvery); {
		s, err := r.sample(ctx)
		if err != nil { // the load ends by itself, and its error may say more
			failure = cmp.Or(failure, err)
			continue
		}
		r.result.samples = append(r.result.samples, s)
		if n := len(r.result.samples); n > reportEvery && n%reportEvery == 1 {
			r.progress("%v: %v", time.Since(began).Round(time.Second), s.since(r.result.samples[n-1-reportEvery]))
		}
	}
	if err := context.Cause(running); !errors.Is(err, context.Canceled) {
		return err
	}
	return cmp.Or(ctx.Err(), failure)
}

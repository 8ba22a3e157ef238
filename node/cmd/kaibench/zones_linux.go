package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

const zonesKai = "kai-3-always"

// zonesPlan is what "kaibench zones" was asked to do. Of plan it uses the load, the systems, their binaries, dir, wake
// and rounds.
type zonesPlan struct {
	plan
	follower bool // the sick zone has no leader or primary
	batches  int  // of each command whose bytes are counted
}

// zonesRun is one run of that plan.
type zonesRun struct {
	*zonesPlan
	region  region
	running []*system
	report  zonesReport
	note    io.Writer
}

// zonesCommand is "kaibench zones".
func zonesCommand(ctx context.Context, args []string, out, note io.Writer) error {
	p, err := parseZonesPlan(args, note)
	if err != nil {
		return err
	}
	if err := checkRegionTools(); err != nil {
		return err
	}
	r := &zonesRun{zonesPlan: p, note: note}
	r.report = zonesReport{
		command: shellJoin(append([]string{"kaibench", "zones"}, args...)), machine: machine(p.dir), plan: p,
	}
	for _, name := range p.systems {
		if why := missing(name, p.binary(name)); why != "" {
			return errors.New(why)
		}
	}
	ctx, stop := outliveTerminal(ctx)
	defer stop()
	err = r.measure(ctx)
	r.progress("removing the zones")
	for _, s := range r.running {
		s.close()
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx) // any other error follows from it
	}
	removal := r.region.close()
	if err == nil {
		r.report.print(out)
	}
	return errors.Join(err, removal)
}

// outliveTerminal keeps a closed terminal or pipe from killing the process before it has removed its volumes.
func outliveTerminal(ctx context.Context) (context.Context, context.CancelFunc) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if signal.Ignored(syscall.SIGHUP) { // under nohup
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

func parseZonesPlan(args []string, note io.Writer) (*zonesPlan, error) {
	p := &zonesPlan{plan: plan{load: defaultLoad()}}
	l := &p.load
	l.Targets, l.Conns, l.Keys, l.Duration = []string{"-"}, 48, 10_000, 2*time.Second
	all := []string{zonesKai, redisName + waiting, etcdName}
	fs := flag.NewFlagSet("kaibench zones", flag.ContinueOnError)
	loadFlags(fs, l)
	fs.Float64Var(&l.Rate, "rate", 1000, "total requests per second while latency is measured")
	fs.StringVar(&p.kai, "kai", "bin/kai", "path of the kai binary")
	fs.StringVar(&p.earlier, "earlier", "", "path of another kai binary, which is measured too")
	fs.StringVar(&p.redis, "redis", "redis-server", "path of the Redis server")
	fs.StringVar(&p.etcd, "etcd", "etcd", "path of the etcd binary")
	fs.StringVar(&p.dir, "dir", "/dev/shm", "directory for the volumes' images, with 3 GB free")
	fs.DurationVar(&p.wake, "wake", 10*time.Second, "settling time before each kind of measurement")
	fs.IntVar(&p.rounds, "rounds", 3, "number of rounds in which the systems take turns")
	fs.IntVar(&p.batches, "batches", 5, "number of batches of each command whose bytes are counted")
	fs.BoolVar(&p.follower, "follower", false, "make a zone sick that has neither etcd's leader nor Redis's primary")
	systems := fs.String("systems", strings.Join(all, ","), "systems to measure; ratios refer to the first")
	if err := parse(fs, args, note); err != nil {
		return nil, err
	}
	if err := p.choose(*systems, all); err != nil {
		return nil, err
	}
	if p.earlier != "" {
		p.systems = append(p.systems, zonesKai+earlier)
	}
	switch {
	case !(l.Rate > 0) || p.rounds < 1 || p.batches < 1 || p.wake <= 0:
		return nil, usagef("-rate, -rounds, -batches and -wake must be positive")
	case l.Conns < zoneCount:
		return nil, usagef("-conns %d: each of the %d zones needs a connection", l.Conns, zoneCount)
	}
	return p, l.check()
}

// choose sets the systems from the value of -systems, which may name each of all once.
func (p *plan) choose(list string, all []string) error {
	for name := range strings.SplitSeq(list, ",") {
		if !slices.Contains(all, name) || slices.Contains(p.systems, name) {
			return usagef("-systems %q: must be among %s, each at most once", name, strings.Join(all, ","))
		}
		p.systems = append(p.systems, name)
	}
	return nil
}

func (r *zonesRun) progress(format string, args ...any) {
	_, _ = fmt.Fprintf(r.note, format+"\n", args...)
}

// measure fills the report. The caller closes the systems and the region.
func (r *zonesRun) measure(ctx context.Context) error {
	r.progress("creating three zones")
	if err := r.region.create(r.dir); err != nil {
		return err
	}
	for i, name := range r.systems {
		s := &system{name: name, zones: r.region.zones, zonePort: firstPort + i*blockSize}
		r.running = append(r.running, s)
		r.progress("starting %s, and storing %d keys", name, r.load.Keys)
		if err := s.launch(ctx, r.binary(name), r.region.dir); err != nil {
			return err
		}
		if err := r.fill(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if err := r.measureState(ctx, healthyZones); err != nil {
		return err
	}
	if err := r.countBytes(ctx); err != nil {
		return err
	}
	return r.measureState(ctx, sickZone)
}

// measureState puts the region into a state, and lets the systems take turns. Zone 0 has Redis's primary and etcd's
// leader.
func (r *zonesRun) measureState(ctx context.Context, state zoneState) (err error) {
	for _, s := range r.running {
		if isEtcd(s.name) {
			if err := makeEtcdLeader(ctx, s.targets, 0); err != nil {
				return fmt.Errorf("move etcd's leader: %w", err)
			}
		}
	}
	if state == sickZone {
		if err := r.region.sicken(r.sick()); err != nil {
			return err
		}
	}
	r.progress("%v: settling for %v", state, r.wake)
	if !pause(ctx, r.wake) {
		return ctx.Err()
	}
	r.report.roundTrips[state], err = r.region.roundTrip(ctx, r.sick())
	if err != nil {
		return fmt.Errorf("measure the round trip: %w", err)
	}
	for round := range r.rounds {
		for _, s := range turns(r.running, round) {
			turn, err := r.measureTurn(ctx, s, state)
			if err != nil {
				return fmt.Errorf("%s, %v: %w", s.name, state, err)
			}
			r.report.turns = append(r.report.turns, turn)
			r.progress("round %d of %d  %v", round+1, r.rounds, turn)
		}
	}
	return nil
}

// sick returns the zone that becomes sick.
func (p *zonesPlan) sick() int {
	if p.follower {
		return 1
	}
	return 0
}

// measureTurn measures a system's latency at the fixed rate, and then its throughput.
func (r *zonesRun) measureTurn(ctx context.Context, s *system, state zoneState) (turn zonesTurn, err error) {
	l := r.load
	l.Targets, l.MustHit, l.dialect = s.targets, true, dialectOf(s.name)
	if state == sickZone {
		l.untimed = s.targets[r.sick()]
	}
	run := func(rate float64) (res Result, err error) {
		l.Rate = rate
		if isEtcd(s.name) {
			res, err = l.runEtcd(ctx)
		} else {
			res, err = l.Run(ctx)
		}
		return res, cmp.Or(err, s.alive(), res.fault())
	}
	turn = zonesTurn{system: s.name, state: state}
	turn.paced, err = run(r.load.Rate)
	if err != nil {
		return turn, err
	}
	turn.unpaced, err = run(0)
	return turn, err
}

// makeEtcdLeader transfers the leadership to the member with that index.
func makeEtcdLeader(ctx context.Context, targets []string, member int) error {
	const methodMoveLeader, fieldTarget = "/etcdserverpb.Maintenance/MoveLeader", 1
	leader, err := etcdLeader(ctx, targets)
	if err != nil || leader == member {
		return err
	}
	status, err := callEtcd(ctx, targets[member], methodStatus, nil)
	if err != nil {
		return err
	}
	id := varintField(field(status, fieldHeader), fieldMember)
	_, err = callEtcd(ctx, targets[leader], methodMoveLeader, appendVarintField(nil, fieldTarget, id))
	return err
}

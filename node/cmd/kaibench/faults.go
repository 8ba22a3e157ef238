package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"
)

// faultPlan is what "kaibench faults" was asked to do. Of plan it uses the load, the systems, their binaries, dir,
// wake and rounds.
type faultPlan struct {
	plan
	rows     []fault
	delays   []time.Duration // round trips added between nodes
	quiet    bool            // measure quiet sets
	follower bool            // the sick etcd member is a follower
}

// faultsCommand is "kaibench faults".
func faultsCommand(ctx context.Context, args []string, out, note io.Writer) error {
	p, err := parseFaultPlan(args, note)
	if err != nil {
		return err
	}
	if runtime.GOOS != "linux" {
		return errors.New("the faults command needs Linux")
	}
	r := &faultReport{
		command: shellJoin(append([]string{"kaibench", "faults"}, args...)), machine: machine(p.dir), plan: p,
	}
	for _, why := range p.dropUnavailable() {
		_, _ = fmt.Fprintln(note, "SKIPPED:", why)
		r.notes = append(r.notes, "Skipped: "+why+".")
	}
	if len(p.systems) == 0 {
		return errors.New("nothing to measure")
	}
	if slices.Contains(p.systems, etcdName) {
		r.machine += ", " + etcdVersion(p.etcd)
	}
	for _, delay := range p.delays {
		if err = p.measureNetwork(ctx, r, delay, note); err != nil {
			break
		}
	}
	r.print(out) // after an error, the rows measured so far
	return err
}

func parseFaultPlan(args []string, note io.Writer) (*faultPlan, error) {
	p := &faultPlan{plan: plan{load: defaultLoad()}}
	l := &p.load
	l.Targets, l.Conns, l.Gets, l.Keys, l.Duration = []string{"-"}, 64, 80, 5000, 8*time.Second
	var names []string
	for _, f := range faults {
		names = append(names, f.name)
	}
	fs := flag.NewFlagSet("kaibench faults", flag.ContinueOnError)
	loadFlags(fs, l)
	fs.Float64Var(&l.Rate, "rate", 2000, "total requests per second")
	fs.StringVar(&p.kai, "kai", "bin/kai", "path of the kai binary")
	fs.StringVar(&p.etcd, "etcd", "etcd", "path of the etcd binary, for the system etcd-3")
	fs.StringVar(&p.earlier, "earlier", "bin/kai-earlier",
		"path of another kai binary, for systems with the suffix -earlier")
	fs.StringVar(&p.dir, "dir", os.TempDir(), "directory for temporary data, on the disk to measure")
	fs.DurationVar(&p.wake, "wake", 2*time.Second, "settling time between storing the keys and measuring")
	fs.BoolVar(&p.follower, "follower", false, "make an etcd follower sick instead of the leader")
	fs.BoolVar(&p.quiet, "quiet", true, "compare Kai's rate of quiet sets with its rate of sets with replies")
	fs.IntVar(&p.rounds, "rounds", 3, "number of times that each row is measured; the tables have the medians")
	systems := fs.String("systems", "kai-3-always,"+etcdName,
		"systems to measure: etcd-3, or kai-3-always or kai-3-interval, which may have the suffix -earlier")
	rows := fs.String("rows", strings.Join(names, ","),
		"states of the third node, or none; the ratios need the row healthy")
	delays := fs.String("delays", "0,1ms", "round trips to add between nodes; 0 is plain loopback")
	if err := parse(fs, args, note); err != nil {
		return nil, err
	}
	p.systems = strings.Split(*systems, ",")
	for _, s := range p.systems {
		if s != etcdName && (!known(s) || !strings.HasPrefix(s, "kai-3-")) {
			return nil, usagef("-systems: %q is not a system of three nodes; see kaibench faults -h", s)
		}
	}
	for name := range strings.SplitSeq(*rows, ",") {
		if i := slices.Index(names, name); i >= 0 {
			p.rows = append(p.rows, faults[i])
		} else if *rows != "none" {
			return nil, usagef("-rows %q: must be none, or among %s", name, strings.Join(names, ","))
		}
	}
	for text := range strings.SplitSeq(*delays, ",") {
		d, err := time.ParseDuration(text)
		if err != nil || d < 0 || d > time.Second {
			return nil, usagef("-delays %q: must be a duration from 0 to 1s, such as 1ms", text)
		}
		p.delays = append(p.delays, d)
	}
	switch {
	case !(l.Rate > 0) || p.rounds < 1:
		return nil, usagef("-rate and -rounds must be positive")
	case len(p.rows) == 0 && !p.quiet:
		return nil, usagef("-rows none and -quiet=false leave nothing to measure")
	}
	return p, l.check()
}

// dropUnavailable removes the systems and rows that this machine cannot run, and returns the reasons.
func (p *faultPlan) dropUnavailable() (reasons []string) {
	p.systems = slices.DeleteFunc(p.systems, func(name string) bool {
		why := missing(name, p.binary(name))
		if why != "" {
			reasons = append(reasons, why)
		}
		return why != ""
	})
	p.rows = slices.DeleteFunc(p.rows, func(f fault) bool {
		if f.name != starvedRow {
			return false
		}
		err := canStarve()
		if err != nil {
			reasons = append(reasons, fmt.Sprintf("the row %s needs root and a cgroup cpu controller: %v", f.name, err))
		}
		return err != nil
	})
	return reasons
}

// measureNetwork measures everything with one round trip between the nodes.
func (p *faultPlan) measureNetwork(ctx context.Context, r *faultReport, delay time.Duration, note io.Writer) error {
	if delay > 0 {
		got, err := measureRoundTrip(ctx, delay)
		if err != nil {
			return fmt.Errorf("measure the delay proxy: %w", err)
		}
		text := fmt.Sprintf("With %s, peer links pass through a proxy whose median round trip is %s ms when idle.",
			networkName(delay), milliseconds(float64(got.Microseconds())))
		_, _ = fmt.Fprintln(note, text)
		r.notes = append(r.notes, text)
	}
	for range p.rounds {
		if err := p.measureRound(ctx, r, delay, note); err != nil {
			return err
		}
	}
	for _, name := range p.systems {
		if !p.quiet || name == etcdName {
			continue
		}
		err := p.withCluster(ctx, name, delay, func(s *system) error {
			for _, protocol := range setProtocols {
				cell, err := measureQuiet(ctx, s.targets[0], protocol, p.rounds, p.load.ValueBytes)
				if err != nil {
					return fmt.Errorf("%s protocol: %w", protocol.name, err)
				}
				cell.system, cell.delay = name, delay
				r.quiet = append(r.quiet, cell)
				_, _ = fmt.Fprintln(note, cell)
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("%s, %s, quiet sets: %w", name, networkName(delay), err)
		}
	}
	return nil
}

// measureRound measures each row of each system once. The runs of a row are a whole round apart, so that a slow period
// of the machine affects only one of them.
func (p *faultPlan) measureRound(ctx context.Context, r *faultReport, delay time.Duration, note io.Writer) error {
	for _, name := range p.systems {
		for _, f := range p.rows {
			err := p.withCluster(ctx, name, delay, func(s *system) error {
				cell, err := p.measureFault(ctx, s, f)
				if err == nil {
					r.cells = append(r.cells, cell)
					_, _ = fmt.Fprintln(note, cell)
				}
				return err
			})
			if err != nil {
				return fmt.Errorf("%s, %s, %s: %w", name, networkName(delay), f.name, err)
			}
		}
	}
	return nil
}

// withCluster calls use with a new cluster that holds all keys. Every run gets its own, because a cluster that has
// already learned to avoid a node would hide the next fault.
func (p *faultPlan) withCluster(ctx context.Context, name string, delay time.Duration, use func(*system) error) error {
	s := &system{name: name, roundTrip: delay}
	defer s.close()
	if err := s.launch(ctx, p.binary(name), p.dir); err != nil {
		return err
	}
	if err := p.fill(ctx, s); err != nil {
		return err
	}
	if err := s.wake(ctx, p.wake); err != nil {
		return err
	}
	return use(s)
}

// measureFault loads two nodes while the third suffers f. The fault begins after an eighth of the measured time, so
// that it meets requests in flight.
func (p *faultPlan) measureFault(ctx context.Context, s *system, f fault) (cell faultCell, err error) {
	l, sick := p.load, len(s.procs)-1
	run := (*Load).Run
	if s.name == etcdName {
		run = (*Load).runEtcd
		if sick, err = etcdLeader(ctx, s.targets); err != nil {
			return cell, err
		}
		if p.follower {
			sick = (sick + 1) % len(s.procs)
		}
	}
	l.Targets, l.MustHit = slices.Delete(slices.Clone(s.targets), sick, sick+1), true

	loading, stop := context.WithCancel(ctx)
	injected := make(chan error, 1)
	go func() {
		if pause(loading, l.Warmup+l.Duration/8) {
			injected <- f.inject(loading, s.procs[sick].cmd.Process)
		}
		close(injected)
	}()
	begun, cpu := time.Now(), s.proxyCPU()
	res, err := run(&l, ctx)
	stop()
	others := &system{procs: slices.Delete(slices.Clone(s.procs), sick, sick+1)}
	cell = faultCell{system: s.name, delay: s.roundTrip, fault: f, result: res}
	cell.proxyLoad = float64(s.proxyCPU()-cpu) / float64(time.Since(begun))
	return cell, cmp.Or(err, <-injected, others.alive(), res.fault())
}

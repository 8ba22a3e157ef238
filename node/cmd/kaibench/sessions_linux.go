package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// snapshotInterval and purgeAfter stand for the modules' hour and ten minutes. Kai allows no shorter interval.
	snapshotInterval, purgeAfter = time.Minute, 10 * time.Second
	// leastMemory is the smallest limit that a Kai node supports.
	leastMemory = 256 << 20
)

// sessionsPlan is what "kaibench sessions" was asked to do. Of plan it uses the systems, Kai's binaries, dir, depths
// and rates.
type sessionsPlan struct {
	plan
	rivals   string   // the directory of their programs
	memories []uint64 // of each Kai node
	ttl      time.Duration
	active   int // sessions in use
	conns    int

	paced, warmUp, duration  time.Duration
	tenfold, loopback, space bool
}

// sessionsCase is a cluster to start, and what to measure on it. It is a column of the report.
type sessionsCase struct {
	system string
	memory uint64 // of each Kai node; a rival has no limit
	// ttl and active determine the number of live keys. With tenfold, both are ten times the plan's.
	ttl     time.Duration
	active  int
	tenfold bool
	depths  []int
}

func (c sessionsCase) String() string {
	name := map[string]string{
		zonesKai: "Kai", zonesKai + earlier: "Earlier Kai", valkeyName: "Valkey", kvrocksName: "Kvrocks",
	}[c.system]
	if c.memory > 0 {
		name += fmt.Sprintf(", %d MiB", c.memory>>20)
	}
	if c.tenfold {
		name += ", 10 × the keys"
	}
	return name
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
		if why := missing(name, p.program(name)); why != "" {
			return errors.New(why)
		}
	}
	ctx, stop := outliveTerminal(ctx)
	defer stop()
	commandLine := shellJoin(append([]string{"kaibench", "sessions"}, args...))
	_, _ = fmt.Fprintf(out, "`%s`\n\n%s\n", commandLine, machine(p.dir))
	if p.space {
		return p.checkSpace(ctx, out, note)
	}
	report, cases, began := sessionsReport{plan: p}, p.cases(), time.Now()
	for i, c := range cases {
		_, _ = fmt.Fprintf(note, "cluster %d of %d, after %v\n", i+1, len(cases), time.Since(began).Round(time.Second))
		r := p.newRun(c, note)
		if err = r.inRegion(ctx, r.measureRows); err != nil {
			break // the clusters that were measured are still reported
		}
		report.results = append(report.results, r.sessionsResult)
	}
	report.print(out)
	return errors.Join(err, report.verdict())
}

func parseSessionsPlan(args []string, note io.Writer) (*sessionsPlan, error) {
	p := &sessionsPlan{}
	all := []string{zonesKai, zonesKai + earlier, valkeyName, kvrocksName}
	fs := flag.NewFlagSet("kaibench sessions", flag.ContinueOnError)
	fs.StringVar(&p.kai, "kai", "bin/kai", "path of the kai binary")
	fs.StringVar(&p.earlier, "earlier", "", "path of another kai binary; without it, kai-3-always-earlier is left out")
	fs.StringVar(&p.rivals, "rivals", "bin/rivals/bin", "directory with valkey-server and kvrocks")
	fs.StringVar(&p.dir, "dir", "bin", "directory for the volumes' images and the bucket, with 40 GB free")
	systems := fs.String("systems", strings.Join(all, ","), "systems to measure")
	memories := fs.String("memory", "256,2048", "memory of each Kai node, in MiB; each size gets its own cluster")
	rates := fs.String("rates", "100,300", "new sessions a second at which latency is measured; 0 for none")
	depths := fs.String("depths", "1,8", "requests in flight on a connection while the highest rate is measured; "+
		"0 for none. The rivals and the first cluster of Kai run all, and the other clusters the first")
	fs.IntVar(&p.conns, "conns", 64, "connections")
	fs.IntVar(&p.active, "active", 11_500, "sessions in use")
	fs.DurationVar(&p.ttl, "ttl", 15*time.Second, "expiry of a session after its last request")
	fs.DurationVar(&p.paced, "paced", 10*time.Second, "measured time for each of -rates")
	fs.DurationVar(&p.duration, "duration", snapshotInterval,
		"measured time for each of -depths; a rival gets a third. Whole minutes hold whole cycles of Kai's snapshots")
	fs.DurationVar(&p.warmUp, "warmup", 0, "time at the first depth before measuring; 0 waits until space is reclaimed")
	fs.BoolVar(&p.tenfold, "tenfold", false, "also run each build of Kai with ten times the keys in the first -memory")
	fs.BoolVar(&p.loopback, "loopback", false, "connect the nodes over loopback, without the delay between zones")
	fs.BoolVar(&p.space, "space", false,
		"instead, check that Kai's space levels off and follows the sizing formulas (20 minutes)")
	if err := parse(fs, args, note); err != nil {
		return nil, err
	}
	if err := p.choose(*systems, all); err != nil {
		return nil, err
	}
	if p.space {
		p.systems = []string{zonesKai}
	} else if p.earlier == "" {
		p.systems = slices.DeleteFunc(p.systems, func(name string) bool { return name == zonesKai+earlier })
	}
	if err := p.parseLists(*memories, *rates, *depths); err != nil {
		return nil, err
	}
	return p, p.check()
}

func (p *sessionsPlan) parseLists(memories, rates, depths string) (err error) {
	sizes, sizesErr := numbers("memory", memories)
	for _, mib := range sizes {
		p.memories = append(p.memories, uint64(mib)<<20)
	}
	counts, countsErr := numbers("depths", depths)
	for _, depth := range counts {
		p.depths = append(p.depths, max(1, int(depth)))
	}
	p.rates, err = numbers("rates", rates)
	return errors.Join(sizesErr, countsErr, err)
}

func (p *sessionsPlan) check() error {
	switch {
	case len(p.systems) == 0:
		return usagef("-systems %s needs -earlier", zonesKai+earlier)
	case len(p.memories) == 0 || slices.Min(p.memories) < leastMemory:
		return usagef("-memory must be at least %d", leastMemory>>20)
	case len(p.rates)+len(p.depths) == 0:
		return usagef("there is nothing to measure: -rates and -depths are both empty")
	case p.conns < zoneCount || p.active < p.conns*len(sessionSteps):
		return usagef("-conns must be at least %d, and -active at least %d times -conns", zoneCount, len(sessionSteps))
	case min(p.ttl, p.paced, p.duration) < time.Second || p.warmUp < 0:
		return usagef("-ttl, -paced and -duration must be at least a second, and -warmup must not be negative")
	}
	return nil
}

// program returns the path of a system's server.
func (p *sessionsPlan) program(system string) string {
	switch system {
	case valkeyName:
		return filepath.Join(p.rivals, "valkey-server")
	case kvrocksName:
		return filepath.Join(p.rivals, "kvrocks")
	}
	return p.binary(system)
}

// cases returns the clusters in the order in which they run. Clusters of Kai that are compared follow each other.
func (p *sessionsPlan) cases() (cases []sessionsCase) {
	for _, system := range p.systems {
		if isRival(system) {
			cases = append(cases, sessionsCase{system: system, ttl: p.ttl, active: p.active, depths: p.depths})
		}
	}
	depths := p.depths
	addKai := func(c sessionsCase) {
		for _, c.system = range p.systems {
			if !isRival(c.system) {
				c.depths, depths = depths, depths[:min(1, len(depths))]
				cases = append(cases, c)
			}
		}
	}
	for _, memory := range p.memories {
		addKai(sessionsCase{memory: memory, ttl: p.ttl, active: p.active})
	}
	if p.tenfold {
		addKai(sessionsCase{memory: p.memories[0], ttl: 10 * p.ttl, active: 10 * p.active, tenfold: true})
	}
	return cases
}

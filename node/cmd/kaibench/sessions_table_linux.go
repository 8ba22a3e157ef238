package main

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
)

const (
	// levelGrowth is by how much the peak of the space may grow from the third quarter of a run to the last.
	levelGrowth = 1.15
	// sizingTolerance is how far the formulas of docs/sizing.md may be from a measurement.
	sizingTolerance = 0.3
)

// sessionsResult is what was measured of one system.
type sessionsResult struct {
	system    string
	ttl       time.Duration
	active    int          // sessions in use
	empty     volumeCounts // before the system started
	samples   []sessionSample
	latencies [3][]float64 // by sessionStep
	failed    int64
}

// steady returns the first and the last sample of the second half of the run.
func (r *sessionsResult) steady() (first, last sessionSample) {
	return r.samples[len(r.samples)/2], r.samples[len(r.samples)-1]
}

// rate is the number of new sessions a second.
func (r *sessionsResult) rate() float64 {
	first, last := r.steady()
	return (last.created - first.created) / last.at.Sub(first.at).Seconds()
}

// perSession returns by how much a counter has grown for each new session.
func (r *sessionsResult) perSession(counter func(sessionSample) float64) float64 {
	first, last := r.steady()
	return (counter(last) - counter(first)) / (last.created - first.created)
}

// lifetime is the time from a session's creation to its expiry.
func (r *sessionsResult) lifetime() time.Duration {
	return r.ttl + time.Duration(float64(r.active)/r.rate()*float64(time.Second))
}

func (r *sessionsResult) live() float64 { return r.rate() * r.lifetime().Seconds() * sessionBytes }

// peaks returns the most space that a volume has held in the third and in the last quarter of the run.
func (r *sessionsResult) peaks() (third, last float64) {
	for i, s := range r.samples {
		switch 4 * i / len(r.samples) {
		case 2:
			third = max(third, s.used)
		case 3:
			last = max(last, s.used)
		}
	}
	return third, last
}

func (r *sessionsResult) peak() float64 {
	third, last := r.peaks()
	return max(third, last)
}

func (r *sessionsResult) levelsOff() bool {
	third, last := r.peaks()
	return last <= levelGrowth*third
}

// sessionWrites is how many of a session's steps store its value.
const sessionWrites = 2

// perByte returns a volume's traffic for each byte that clients have stored.
func (r *sessionsResult) perByte(counter func(sessionSample) float64) float64 {
	return r.perSession(counter) / (sessionWrites * sessionBytes)
}

func (r *sessionsResult) latency(kind sessionStep) string {
	all := slices.Sorted(slices.Values(r.latencies[kind]))
	if len(all) == 0 {
		return ""
	}
	return milliseconds(all[len(all)/2]) + "; " + milliseconds(all[len(all)*99/100])
}

// sessionsReport is the result of "kaibench sessions".
type sessionsReport struct {
	command, machine string
	plan             *sessionsPlan
	results          []sessionsResult
	small            *sessionsResult
}

// sizingCheck compares a formula of docs/sizing.md with a measurement.
type sizingCheck struct {
	what                string
	predicted, measured float64
}

func (c sizingCheck) holds() bool { return math.Abs(c.predicted/c.measured-1) <= sizingTolerance }

// sizing applies the formulas of docs/sizing.md, "Sessions", to a rate of new sessions. It returns the bytes on a
// node's disk, and those that it writes a second.
func (p *sessionsPlan) sizing(rate float64, lifetime time.Duration, saturated bool) (disk, written float64) {
	const overhead, amplification, fixed = 150, 2.5, 60e6
	inflow := rate * sessionWrites * (sessionKeyLen + meanSession + overhead)
	kept := lifetime + 2*p.interval + p.purgeAfter
	if saturated {
		kept += 2 * p.interval
	}
	return inflow*kept.Seconds() + fixed, inflow * amplification
}

// sizingChecks applies the formulas to the runs of the working tree's Kai.
func (r *sessionsReport) sizingChecks() (checks []sizingCheck) {
	i := slices.IndexFunc(r.results, func(res sessionsResult) bool { return res.system == zonesKai })
	if i < 0 {
		return nil
	}
	for _, res := range []*sessionsResult{&r.results[i], r.small} {
		if res == nil {
			continue
		}
		disk, written := r.plan.sizing(res.rate(), res.lifetime(), res != r.small)
		measured := res.rate() * res.perSession(func(s sessionSample) float64 { return s.written })
		at := fmt.Sprintf("%s MB live: ", grouped(res.live()/1e6))
		checks = append(checks,
			sizingCheck{at + "disk, MB", disk / 1e6, res.peak() / 1e6},
			sizingCheck{at + "written, kB/s", written / 1e3, measured / 1e3})
	}
	return checks
}

// verdict fails if the space of the working tree's Kai grows, or if a formula is wrong.
func (r *sessionsReport) verdict() (err error) {
	for _, res := range r.results {
		if res.system == zonesKai && !res.levelsOff() {
			err = errors.New("the space that Kai takes does not level off")
		}
	}
	for _, c := range r.sizingChecks() {
		if !c.holds() {
			err = errors.Join(err, fmt.Errorf("the formula of docs/sizing.md is wrong at %s", c.what))
		}
	}
	return err
}

// print writes the report as Markdown, with the tables of docs/benchmarks.md.
func (r *sessionsReport) print(out io.Writer) {
	row := func(cells ...string) { _, _ = fmt.Fprintf(out, "| %s |\n", strings.Join(cells, " | ")) }
	each := func(title string, cell func(*sessionsResult) string) {
		cells := []string{title}
		for i := range r.results {
			cells = append(cells, cell(&r.results[i]))
		}
		row(cells...)
	}
	ratio := func(v float64) string { return fmt.Sprintf("%.2f", v) }
	_, _ = fmt.Fprintf(out, "\n`%s`\n\n%s\n\n", r.command, r.machine)
	labels := zonesReport{plan: &zonesPlan{plan: r.plan.plan}}
	each("", func(res *sessionsResult) string { return labels.label(res.system) })
	_, _ = fmt.Fprintf(out, "|%s\n", strings.Repeat("---|", len(r.results)+1))
	each("Sessions a second; ratio", func(res *sessionsResult) string {
		return grouped(res.rate()) + "; " + ratio(res.rate()/r.results[0].rate())
	})
	each("Lifetime, s", func(res *sessionsResult) string { return grouped(res.lifetime().Seconds()) })
	each("Live data, MB; ÷ a Kai node's memory", func(res *sessionsResult) string {
		return grouped(res.live()/1e6) + "; " + ratio(res.live()/float64(r.plan.memory))
	})
	each("Space levels off; last ÷ third quarter", func(res *sessionsResult) string {
		third, last := res.peaks()
		return map[bool]string{true: "Yes", false: "No"}[res.levelsOff()] + "; " + ratio(last/third)
	})
	each("Disk ÷ live data", func(res *sessionsResult) string { return ratio(res.peak() / res.live()) })
	each("Purged for each new session", func(res *sessionsResult) string {
		if isRedis(res.system) {
			return ""
		}
		return ratio(res.perSession(func(s sessionSample) float64 { return s.purged }))
	})
	each("CPU time of all nodes for a session, µs", func(res *sessionsResult) string {
		return grouped(res.perSession(func(s sessionSample) float64 { return float64(s.cpu.Microseconds()) }))
	})
	each("Bytes written; read, for each byte stored", func(res *sessionsResult) string {
		return ratio(res.perByte(func(s sessionSample) float64 { return s.written })) + "; " +
			ratio(res.perByte(func(s sessionSample) float64 { return s.read }))
	})
	each("Snapshots: bytes downloaded for each byte uploaded", func(res *sessionsResult) string {
		if first, last := res.steady(); last.uploaded > first.uploaded {
			return ratio((last.downloaded - first.downloaded) / (last.uploaded - first.uploaded))
		}
		return ""
	})
	for _, kind := range []sessionStep{readSession, writeSession, touchSession} {
		name := [...]string{writeSession: "Set", readSession: "Get", touchSession: "Touch"}[kind]
		each(name+" p50; p99 at half the rate, ms", func(res *sessionsResult) string { return res.latency(kind) })
	}
	each("Failed requests", func(res *sessionsResult) string { return grouped(float64(res.failed)) })
	if checks := r.sizingChecks(); len(checks) > 0 {
		_, _ = fmt.Fprint(out, "\n| A Kai node | By the formulas | Measured | Ratio |\n|---|---|---|---|\n")
		for _, c := range checks {
			row(c.what, grouped(c.predicted), grouped(c.measured), ratio(c.predicted/c.measured))
		}
	}
}

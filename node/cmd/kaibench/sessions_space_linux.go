package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"
)

const (
	// levelGrowth is by how much the peak of the space may grow from the third quarter of a run to the last.
	levelGrowth = 1.15
	// sizingTolerance is how far the formulas of docs/sizing.md may be from a measurement.
	sizingTolerance = 0.3
)

// spaceResult is a run of four lifetimes of a session.
type spaceResult struct {
	sessionsCase
	saturated   bool
	third, last *sessionsWindow // quarters
}

// checkSpace is "kaibench sessions -space". Kai runs saturated, and then at half of that rate with a tenth of the data.
func (p *sessionsPlan) checkSpace(ctx context.Context, out, note io.Writer) error {
	const ttl = 195 * time.Second
	full := spaceResult{saturated: true}
	full.sessionsCase = sessionsCase{system: zonesKai, memory: p.memories[0], ttl: ttl, active: p.active}
	small := spaceResult{sessionsCase: full.sessionsCase}
	small.ttl, small.active = ttl/5, p.active/10
	if err := full.measure(ctx, p.newRun(full.sessionsCase, note), 0); err != nil {
		return err
	}
	if err := small.measure(ctx, p.newRun(small.sessionsCase, note), full.secondHalf().rate()/2); err != nil {
		return err
	}
	return reportSpace(out, full, small)
}

// measure runs at a rate of new sessions, or with 0 at the highest one.
func (s *spaceResult) measure(ctx context.Context, r *sessionsRun, rate float64) error {
	row := sessionsRow{depth: 8, rate: rate}
	quarter := max(s.ttl+s.ttl/10, snapshotInterval) // a session is in use for part of its life
	return r.inRegion(ctx, func(ctx context.Context) (err error) {
		// Until the first purge, a saturated cluster would take more than it can sustain, and pay for that while it is
		// measured. So it spends that time at half of the rate with which it begins.
		began, unpurged := time.Now(), s.ttl+snapshotInterval+purgeAfter
		if s.saturated {
			trial, err := r.observe(ctx, "warming up", row, unpurged/10)
			if err != nil {
				return err
			}
			slowed := sessionsRow{depth: row.depth, rate: trial.rate() / 2}
			if _, err := r.observe(ctx, "warming up", slowed, unpurged-time.Since(began)); err != nil {
				return err
			}
		}
		if _, err := r.observe(ctx, "warming up", row, 2*quarter-time.Since(began)); err != nil {
			return err
		}
		if s.third, err = r.observe(ctx, "measuring the third quarter", row, quarter); err != nil {
			return err
		}
		s.last, err = r.observe(ctx, "measuring the last quarter", row, quarter)
		return err
	})
}

func (s *spaceResult) secondHalf() *sessionsWindow {
	return &sessionsWindow{first: s.third.first, last: s.last.last, peak: max(s.third.peak, s.last.peak)}
}

// sizing applies the formulas of docs/sizing.md, "Sessions", to a rate of new sessions. It returns the bytes on a
// node's disk, and those that it writes a second.
func (s *spaceResult) sizing(rate float64) (disk, written float64) {
	const sets, overhead, amplification, fixed = 2, 150, 2.5, 60e6
	inflow, lifetime := rate*sets*(sessionKeyLen+meanSession+overhead), s.liveKeys(rate)/rate
	kept := 2*snapshotInterval + purgeAfter
	if s.saturated {
		kept += 2 * snapshotInterval
	}
	return inflow*(lifetime+kept.Seconds()) + fixed, inflow * amplification
}

// reportSpace prints the table of docs/benchmarks.md. It fails if the saturated node's space grows, or if a formula is
// wrong.
func reportSpace(out io.Writer, results ...spaceResult) (err error) {
	printTableHead(out, "A Kai node", "By the formulas", "Measured", "Ratio")
	var summary string
	for _, s := range results {
		w := s.secondHalf()
		live := s.liveKeys(w.rate()) * sessionBytes
		at := grouped(live/1e6) + " MB live"
		if s.saturated {
			at += ", saturated"
			if s.last.peak > levelGrowth*s.third.peak {
				err = errors.Join(err, errors.New("the space that Kai takes does not level off"))
			}
		}
		check := func(what string, predicted, measured float64) {
			printTableRow(out, at+": "+what, grouped(predicted), grouped(measured), twoDecimals(predicted/measured))
			if !(math.Abs(predicted/measured-1) <= sizingTolerance) {
				err = errors.Join(err, fmt.Errorf("the formula of docs/sizing.md is wrong at %s: %s", at, what))
			}
		}
		disk, written := s.sizing(w.rate())
		check("disk, MB", disk/1e6, w.peak/zoneCount/1e6)
		check("written, kB/s", written/1e3, w.perSecond(bytesWritten)/zoneCount/1e3)
		summary += fmt.Sprintf("%s: %s sessions a second; disk ÷ live data %.2f; last ÷ third quarter %.2f.\n",
			at, grouped(w.rate()), w.peak/zoneCount/live, s.last.peak/s.third.peak)
	}
	_, _ = fmt.Fprint(out, "\n", summary)
	return err
}

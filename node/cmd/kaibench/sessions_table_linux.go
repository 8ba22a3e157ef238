package main

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// acknowledgements say what a client knows once its write has been answered. METHOD.md describes how to verify them.
var acknowledgements = map[string]string{
	zonesKai:           "two of the three nodes have synced the write.",
	zonesKai + earlier: "two of the three nodes have synced the write.",
	valkeyName: "`appendfsync always` and `WAITAOF 1 1`: the primary and one of two replicas have synced the write. " +
		"Other clients can read it earlier, and a failover to the other replica can lose it.",
	kvrocksName: "synced writes and `WAIT 1`: the primary and one of two replicas have synced the write. " +
		"Other clients can read it earlier, and a failover to the other replica can lose it.",
}

// sessionsReport is the result of "kaibench sessions".
type sessionsReport struct {
	plan    *sessionsPlan
	results []sessionsResult
}

// verdict fails if a cluster refused more than 1% of a row's requests, because a refusal costs less than an answer.
func (r *sessionsReport) verdict() (err error) {
	for _, res := range r.results {
		for row, w := range res.rows {
			if w.grown(requestsFailed) > w.grown(sessionsCreated)*float64(len(sessionSteps))/100 {
				err = errors.Join(err, fmt.Errorf("%v: more than 1%% of the requests failed with %v", res, row))
			}
		}
	}
	return err
}

// print writes the report as Markdown, with the tables of docs/benchmarks.md.
func (r *sessionsReport) print(out io.Writer) {
	if len(r.results) == 0 {
		return
	}
	network := fmt.Sprintf("The round trip between zones is %v.", healthyRoundTrip)
	if r.plan.loopback {
		network = "The nodes are on loopback."
	}
	_, _ = fmt.Fprintf(out, "\n%s There are %d connections. DEFLATE shrinks a value to %.2f of its size.\n\n"+
		"What an acknowledgement means:\n\n", network, r.plan.conns, sessionCompression())
	for _, system := range r.plan.systems {
		_, _ = fmt.Fprintf(out, "- %s: %s\n", r.label(system), acknowledgements[system])
	}
	for _, depth := range r.plan.depths {
		printRates(r.newTable(out, sessionsRow{depth: depth}))
	}
	for _, rate := range r.plan.rates {
		printLatencies(r.newTable(out, sessionsRow{depth: 1, rate: rate}))
	}
}

// label names a system, and a rival's version.
func (r *sessionsReport) label(system string) string {
	name := sessionsCase{system: system}.String()
	if !isRival(system) {
		return name
	}
	out, _ := exec.Command(r.plan.program(system), "--version").Output() // without it, the label has no version
	return strings.TrimSpace(name + " " + string(regexp.MustCompile(`\d+\.\d+\.\d+`).Find(out)))
}

// sessionsTable has a column for each cluster that has run a row of the benchmark.
type sessionsTable struct {
	out     io.Writer
	row     sessionsRow
	columns []sessionsResult
}

func (r *sessionsReport) newTable(out io.Writer, row sessionsRow) sessionsTable {
	t, titles := sessionsTable{out: out, row: row}, []string{row.String()}
	for _, res := range r.results {
		if res.rows[row] != nil {
			t.columns, titles = append(t.columns, res), append(titles, res.String())
		}
	}
	printTableHead(out, titles...)
	return t
}

// line prints a cell for each column, unless all are empty.
func (t sessionsTable) line(title string, cell func(sessionsCase, *sessionsWindow) string) {
	var cells []string
	for _, res := range t.columns {
		cells = append(cells, cell(res.sessionsCase, res.rows[t.row]))
	}
	if strings.Join(cells, "") != "" {
		printTableRow(t.out, append([]string{title}, cells...)...)
	}
}

// perSession prints counters for each new session, divided by unit.
func (t sessionsTable) perSession(title string, unit float64, counters ...sessionCounter) {
	t.line(title, func(c sessionsCase, w *sessionsWindow) string {
		if isRival(c.system) && counters[0] >= bytesAllocated {
			return ""
		}
		var figures []string
		for _, counter := range counters {
			figures = append(figures, figure(new(w.perSession(counter)/unit)))
		}
		return strings.Join(figures, "; ")
	})
}

// ratios prints the rate and the CPU time of each Kai, divided by those of the other column that isBase accepts.
func (t sessionsTable) ratios(name string, isBase func(c, other sessionsCase) bool) {
	t.line("Rate; CPU time ÷ "+name, func(c sessionsCase, w *sessionsWindow) string {
		i := slices.IndexFunc(t.columns, func(other sessionsResult) bool { return isBase(c, other.sessionsCase) })
		if i < 0 || isRival(c.system) || t.columns[i].rows[t.row] == w {
			return ""
		}
		base := t.columns[i].rows[t.row]
		return twoDecimals(w.rate()/base.rate()) + "; " +
			twoDecimals(w.perSession(cpuMicroseconds)/base.perSession(cpuMicroseconds))
	})
}

func (t sessionsTable) failures() {
	title := fmt.Sprint("Failed requests; round trips over ", stallAfter)
	t.line(title, func(_ sessionsCase, w *sessionsWindow) string {
		return grouped(w.grown(requestsFailed)) + "; " + grouped(w.grown(roundTripsStalled))
	})
}

func printRates(t sessionsTable) {
	t.line("Sessions a second", func(_ sessionsCase, w *sessionsWindow) string { return grouped(w.rate()) })
	t.perSession("CPU time of all nodes for a session, µs", 1, cpuMicroseconds)
	t.ratios("Valkey's", func(_, other sessionsCase) bool { return other.system == valkeyName })
	t.ratios("Kvrocks'", func(_, other sessionsCase) bool { return other.system == kvrocksName })
	t.ratios("the earlier Kai's", func(c, other sessionsCase) bool {
		return other.system == zonesKai+earlier && other.memory == c.memory && other.tenfold == c.tenfold
	})
	t.ratios("those with a tenth of the keys", func(c, other sessionsCase) bool {
		return other.system == c.system && other.memory == c.memory && !other.tenfold
	})
	t.line("Cores in use", func(_ sessionsCase, w *sessionsWindow) string { return twoDecimals(w.cores()) })
	t.line("Live keys; live data, MB; peak of a disk, MB", func(c sessionsCase, w *sessionsWindow) string {
		keys := c.liveKeys(w.rate())
		return grouped(keys) + "; " + grouped(keys*sessionBytes/1e6) + "; " + grouped(w.peak/zoneCount/1e6)
	})
	t.perSession("For a session: context switches", 1, contextSwitches)
	t.perSession("kB allocated", 1e3, bytesAllocated)
	t.perSession("kB written; read", 1e3, bytesWritten, bytesRead)
	t.perSession("kB uploaded as log; as snapshots; downloaded", 1e3,
		logBytesUploaded, snapshotBytesUploaded, bytesDownloaded)
	t.perSession("Records purged", 1, recordsPurged)
	t.failures()
}

func printLatencies(t sessionsTable) {
	for kind, name := range [...]string{writeSession: "Set", readSession: "Get", touchSession: "Touch"} {
		t.line(name+" p50; p99, ms", func(_ sessionsCase, w *sessionsWindow) string {
			all := w.latencies[kind]
			if len(all) == 0 {
				return ""
			}
			return milliseconds(all[len(all)/2]) + "; " + milliseconds(all[len(all)*99/100])
		})
	}
	t.line("Sessions a second, as sent", func(_ sessionsCase, w *sessionsWindow) string { return grouped(w.rate()) })
	t.failures()
}

func printTableRow(out io.Writer, cells ...string) {
	_, _ = fmt.Fprintf(out, "| %s |\n", strings.Join(cells, " | "))
}

func printTableHead(out io.Writer, titles ...string) {
	_, _ = fmt.Fprintf(out, "\n| %s |\n|%s\n", strings.Join(titles, " | "), strings.Repeat("---|", len(titles)))
}

func twoDecimals(v float64) string { return fmt.Sprintf("%.2f", v) }

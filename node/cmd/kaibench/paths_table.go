package main

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
)

// pathTurn is one measurement of one row on one build.
type pathTurn struct {
	ops   int64
	value int // bytes of an operation's value, or 0
	took  time.Duration
	// servers and client are CPU times.
	servers, client time.Duration
}

func (t pathTurn) rate() float64      { return float64(t.ops) / t.took.Seconds() }
func (t pathTurn) serverCPU() float64 { return float64(t.servers.Microseconds()) / float64(t.ops) }
func (t pathTurn) clientCPU() float64 { return float64(t.client.Microseconds()) / float64(t.ops) }

// pathsTable has the turns of each build by the names of the rows, one for each round.
type pathsTable struct {
	note  io.Writer
	turns [2]map[string][]pathTurn
}

// add records a turn, and shows it.
func (t *pathsTable) add(name string, build int, turn pathTurn) {
	if t.turns[build] == nil {
		t.turns[build] = map[string][]pathTurn{}
	}
	t.turns[build][name] = append(t.turns[build][name], turn)
	_, _ = fmt.Fprintf(t.note, "round %d  %-13s  %-10s %7.0f op/s  servers %7.1f  client %7.1f µs CPU/op\n",
		len(t.turns[build][name]), name, buildNames[build], turn.rate(), turn.serverCPU(), turn.clientCPU())
}

func (t *pathsTable) print(out io.Writer) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprint(w, "\n\t\t\tservers' CPU\t\tclient's CPU\t÷ earlier\t\t÷ text row\n"+
		"path\top/s\tMB/s\tµs/op\tms/MB\tµs/op\trate\tCPU\trate\tCPU\ttext row\n")
	for _, row := range pathRows {
		this := t.turns[thisBuild][row.name]
		if len(this) == 0 {
			continue
		}
		rate, cpu := medianOf(this, pathTurn.rate), medianOf(this, pathTurn.serverCPU)
		var megabytes, cpuPerMB *float64
		if value := float64(this[0].value); value > 0 {
			megabytes, cpuPerMB = new(rate*value/1e6), new(cpu*1e3/value)
		}
		cells := []string{
			row.name, figure(&rate), figure(megabytes), figure(&cpu), figure(cpuPerMB),
			figure(new(medianOf(this, pathTurn.clientCPU))),
		}
		for _, other := range [][]pathTurn{t.turns[earlierBuild][row.name], t.turns[thisBuild][row.base]} {
			cells = append(cells, medianRatio(this, other, pathTurn.rate), medianRatio(this, other, pathTurn.serverCPU))
		}
		_, _ = fmt.Fprintf(w, "%s\t%s\n", strings.Join(cells, "\t"), row.base)
	}
	return w.Flush()
}

func medianOf(turns []pathTurn, of func(pathTurn) float64) float64 {
	var values []float64
	for _, turn := range turns {
		values = append(values, of(turn))
	}
	return median(values)
}

// medianRatio formats the median of the ratios within each round, or a dash if there is none.
func medianRatio(turns, others []pathTurn, of func(pathTurn) float64) string {
	var ratios []float64
	for round := range min(len(turns), len(others)) {
		if divisor := of(others[round]); divisor > 0 {
			ratios = append(ratios, of(turns[round])/divisor)
		}
	}
	if len(ratios) == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", median(ratios))
}

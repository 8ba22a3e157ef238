package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// faultReport is the result of "kaibench faults".
type faultReport struct {
	command, machine string
	plan             *faultPlan
	notes            []string
	cells            []faultCell
	quiet            []quietCell
}

// faultCell is one system's result under one fault.
type faultCell struct {
	system string
	delay  time.Duration
	fault  fault
	result Result

	proxyLoad float64 // in cores
}

// String is the cell's progress line.
func (c faultCell) String() string {
	all := c.result.all
	line := fmt.Sprintf("%-20s %-8s %-7s  p50 %6s  p99 %6s  max %6s ms  proxy %2.0f%% CPU  %d errors",
		c.system, networkName(c.delay), c.fault.name, milliseconds(all.P50), milliseconds(all.P99),
		milliseconds(all.Max), 100*c.proxyLoad, c.result.Errors())
	if c.result.FirstFault != "" {
		line += ", such as " + c.result.FirstFault
	}
	return line
}

func networkName(delay time.Duration) string {
	if delay == 0 {
		return "loopback"
	}
	return fmt.Sprintf("%g ms", float64(delay)/float64(time.Millisecond))
}

func milliseconds(microseconds float64) string { return figure(new(microseconds / 1000)) }

// slowdown returns the cell's p99 divided by that of the healthy row of the same system and network, or nil.
func (r *faultReport) slowdown(c faultCell) *float64 {
	for _, base := range r.cells {
		if base.system == c.system && base.delay == c.delay && base.fault.name == healthyRow {
			return new(c.result.all.P99 / base.result.all.P99)
		}
	}
	return nil
}

// print writes the report as Markdown.
func (r *faultReport) print(out io.Writer) {
	printf := func(format string, args ...any) { _, _ = fmt.Fprintf(out, format, args...) }
	row := func(cells ...string) { printf("| %s |\n", strings.Join(cells, " | ")) }
	printf("\n`%s`\n\n%s\n", r.command, r.machine)
	for _, note := range r.notes {
		printf("\n%s\n", note)
	}
	if l := r.plan.load; len(r.cells) > 0 {
		printf("\n%.0f requests a second with %d%% sets, on %d connections to two of three nodes, for %v.\n"+
			"Each row has a new cluster, and its fault begins after %v.\n"+
			"Latency counts from when a request was due, and includes failed requests.\n"+
			"A request fails if it has no reply %v after the end of the row.\n",
			l.Rate, 100-l.Gets, l.Conns, l.Duration, l.Duration/8, grace)
		if slices.Contains(r.plan.systems, etcdName) {
			role := "the leader"
			if r.plan.follower {
				role = "a follower"
			}
			printf("In etcd the third node is %s. Every Kai node coordinates a third of the keys.\n", role)
		}
		printf("\n| Between nodes | System | The third node | p99, ms | p99 ÷ healthy p99 | Maximum, ms " +
			"| Errors |\n|---|---|---|--:|--:|--:|--:|\n")
	}
	for _, c := range r.cells {
		row(networkName(c.delay), c.system, c.fault.label, milliseconds(c.result.all.P99), figure(r.slowdown(c)),
			milliseconds(c.result.all.Max), fmt.Sprint(c.result.Errors()))
	}
	if len(r.quiet) > 0 {
		printf("\nPipelines of %d sets and a no-op on one connection; medians of %d alternating rounds.\n\n"+
			"| Between nodes | System | Protocol | Quiet sets/s | Sets/s with replies | Ratio |\n"+
			"|---|---|---|--:|--:|--:|\n", pipelineSets, r.plan.rounds)
	}
	for _, c := range r.quiet {
		row(networkName(c.delay), c.system, c.protocol, figure(&c.quiet), figure(&c.replied), figure(&c.ratio))
	}
}

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"kai/node/console"
	"kai/node/internal/ops/health"
)

const doctorHelp = `Ask one node to check its whole cluster. Print the verdict (healthy, degraded or
unavailable), each finding with its fix, and the checks that passed. The console
shows the same verdict. The read token is sufficient.

--bundle also writes every node's status, settings, metrics, recent events and profiles
to a gzipped tar archive, for a bug report. It holds addresses and names, but no secret,
key or value. Nodes that cannot be reached are listed and left out, and profiles need
the admin token. The exit code is then 0 if the archive was written, for any verdict.

Exit codes:
  0  healthy; there may be warnings
  1  degraded, or healthy with warnings and --strict
  2  invalid usage
  3  unavailable, or the node does not answer
  4  the node refused the credentials, or requires some`

const (
	// probePatience is how long doctor waits for nodes that are still testing the bucket.
	probePatience = 12 * time.Second
	doctorWidth   = 100
)

func (a app) doctorCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "doctor", Short: "Check the cluster and say how to fix its problems", Long: doctorHelp, Args: cobra.NoArgs,
		Example: `  kai doctor
  kai doctor --admin 10.0.0.5:11214 --strict
  kai doctor --bundle kai-bundle.tar.gz
  kai doctor -o json | jq -r '.findings[].summary'`,
	}
	q := a.newAsk(cmd, 10*time.Second)
	o := newOutput(cmd)
	strict := cmd.Flags().Bool("strict", false, "exit with 1 if there is a warning")
	archive := cmd.Flags().String("bundle", "", "write the diagnostics of all nodes to this new `file` (- for stdout)")
	cmd.MarkFlagsMutuallyExclusive("bundle", "strict")
	cmd.RunE = a.withClient(q, func(ctx context.Context, client console.Client) error {
		report := a
		if *archive == "-" {
			if a.terminal {
				return failed{exitUsage, errors.New("--bundle - writes an archive: redirect stdout, or name a file")}
			}
			report.stdout = a.stderr
		}
		h, err := a.diagnose(ctx, client, q.timeout)
		if err != nil {
			return unanswered(err)
		}
		names := askNames(ctx, client, q.timeout)
		err = report.printResult(o, h, func(p printer) { p.named(names).health(h) })
		if err != nil || *archive == "" {
			return cmp.Or(err, verdictError(h, *strict))
		}
		return a.writeBundle(ctx, *archive, a.bundleOptions(client, q, h, names))
	})
	return cmd
}

// diagnose asks again while a check is pending, unless the cluster is unavailable and the answer is urgent.
func (a app) diagnose(ctx context.Context, client console.Client, timeout time.Duration) (console.Health, error) {
	for start, told := time.Now(), false; ; told = true {
		h, err := askHealth(ctx, client, timeout)
		pending := slices.ContainsFunc(h.Checks, func(c console.Check) bool { return c.Result == console.CheckPending })
		if err != nil || !pending || h.Verdict == console.Unavailable || time.Since(start) > probePatience {
			return h, err
		}
		if !told && a.terminal {
			_, _ = fmt.Fprintln(a.stderr, "Waiting for the nodes to test the bucket…")
		}
		select {
		case <-ctx.Done():
			return h, nil
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// askHealth returns the node's verdict.
func askHealth(ctx context.Context, client console.Client, timeout time.Duration) (console.Health, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	h, err := client.Health(ctx)
	switch {
	case err != nil:
		return h, err
	case h.Verdict == "":
		return h, fmt.Errorf("%s returned no verdict: check that this is the admin port of a node", client.Addr)
	}
	return health.Sanitize(h), nil
}

// verdictFacts returns the lines of kai status for a verdict, if there is one.
func (p printer) verdictFacts(h console.Health) (facts [][2]string) {
	if h.Verdict != "" {
		facts = append(facts, [2]string{"health", p.verdict(h.Verdict) + ": " + h.Cause})
	}
	if h.NextStep != "" {
		facts = append(facts, [2]string{"next step", h.NextStep + " (kai doctor has the details)"})
	}
	return facts
}

func verdictError(h console.Health, strict bool) error {
	warnings := 0
	for _, f := range h.Findings {
		if f.Severity == console.SeverityWarning {
			warnings++
		}
	}
	switch {
	case h.Verdict == console.Unavailable:
		return failed{exitNotReady, errors.New("the cluster is unavailable")}
	case h.Verdict != console.Healthy:
		return failed{exitFailure, errors.New("the cluster is " + h.Verdict)}
	case strict && warnings > 0:
		return failed{exitFailure, errors.New("the cluster has " + number(warnings, "warning", "warnings"))}
	}
	return nil
}

func (p printer) health(h console.Health) {
	p.headline(h)
	p.wrap("", headlineIndent, fmt.Sprintf("(cluster %s, as seen by node %s)", h.Cluster, p.label(h.NodeID)))
	const indent = len(console.SeverityCritical) + 2
	for _, f := range h.Findings {
		p.line("")
		p.wrap(p.severity(f.Severity), indent, f.Summary+".")
		for _, detail := range f.Details {
			p.wrap("", indent+2, detail)
		}
		if nodes := p.unnamedNodes(f); nodes != "" {
			p.wrap("", indent+2, nodes)
		}
		if f.Fix != "" {
			p.wrap(strings.Repeat(" ", indent)+"Fix:", indent+len("Fix: "), f.Fix)
		}
	}
	p.line("")
	rows := [][]string{{"CHECK", "RESULT", "DETAIL"}}
	for _, c := range h.Checks {
		result := c.Result
		switch c.Result {
		case console.CheckPassed:
			result = p.good(result)
		case console.CheckFailed: // as bad as its worst finding
			if i := slices.IndexFunc(h.Findings, func(f console.Finding) bool { return f.Check == c.Name }); i >= 0 {
				result, c.Detail = p.severity(h.Findings[i].Severity), "see above"
			}
		}
		rows = append(rows, []string{c.Name, result, c.Detail})
	}
	p.table(rows)
	p.users(h.Users)
}

// unnamedNodes lists the first nodes of a finding, unless its details name them all.
func (p printer) unnamedNodes(f console.Finding) string {
	const most = 5
	details := strings.Join(f.Details, " ")
	if !slices.ContainsFunc(f.Nodes, func(id string) bool { return !strings.Contains(details, id) }) {
		return ""
	}
	text := word(len(f.Nodes), "node ", "nodes ") + join(f.Nodes[:min(len(f.Nodes), most)], p.label)
	if len(f.Nodes) > most {
		text += fmt.Sprintf(" and %d more (-o json lists all)", len(f.Nodes)-most)
	}
	return text
}

func (p printer) caution(s string) string { return p.paint("\x1b[33m", s) }

func (p printer) verdict(v string) string {
	switch text := strings.ToUpper(v); v {
	case console.Healthy:
		return p.good(text)
	case console.Degraded:
		return p.caution(text)
	default:
		return p.bad(text)
	}
}

func (p printer) severity(s string) string {
	switch s {
	case console.SeverityInfo:
		return s
	case console.SeverityWarning:
		return p.caution(s)
	}
	return p.bad(s)
}

// wrap prints a label, and text in a column that starts at indent.
func (p printer) wrap(label string, indent int, text string) {
	line, used := label+strings.Repeat(" ", max(0, indent-1-width(label))), indent-1
	for w := range strings.FieldsSeq(text) {
		n := 1 + utf8.RuneCountInString(w)
		if used+n > doctorWidth && used >= indent {
			p.line(line)
			line, used = strings.Repeat(" ", indent-1), indent-1
		}
		line, used = line+" "+w, used+n
	}
	p.line(line)
}

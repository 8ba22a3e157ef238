//go:build linux

package ordinary

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// The systems, in the order of the table's columns.
const (
	build = iota
	release
	memcached
	systems
)

var systemNames = [systems]string{"build", "release", "memcached"}

// tally counts requests, and the writes that clients considered stored.
type tally struct{ requests, failed, writes, lost int }

func sum(tallies ...tally) (total tally) {
	for _, t := range tallies {
		total.requests += t.requests
		total.failed += t.failed
		total.writes += t.writes
		total.lost += t.lost
	}
	return total
}

// row holds the verified rounds of one habit on one route in one condition.
type row struct {
	condition string
	habit     habit
	route     route
	rounds    [systems][]tally
}

func table(rows []*row) string {
	lines := []string{
		"\t\t\t" + strings.Join(systemNames[:], "\t\t") + "\t\t",
		"condition\thabit\troute\t" + strings.Repeat("failed\tlost\t", systems) + "verdict",
	}
	for _, r := range rows {
		line := fmt.Sprintf("%s\t%s\t%s\t", r.condition, r.habit, r.route)
		for _, rounds := range r.rounds {
			t := sum(rounds...)
			line += fmt.Sprintf("%d/%d\t%d/%d\t", t.failed, t.requests, t.lost, t.writes)
		}
		lines = append(lines, line+string(r.judge()))
	}
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(w, strings.Join(lines, "\n")) // a Builder cannot fail
	_ = w.Flush()
	return text.String()
}

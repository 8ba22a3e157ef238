package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"
)

// The columns of a scaleTable.
const (
	thisBuild = iota
	earlierBuild
)

var buildNames = [...]string{"this build", "earlier"}

// scaleTable collects the figures of both builds, in the order in which they were first measured.
type scaleTable struct{ rows []*scaleRow }

type scaleRow struct {
	name   string
	values [2]*float64
}

// reporter records one build's figures and shows them as they arrive.
type reporter struct {
	table *scaleTable
	build int
	note  io.Writer
}

func (t *scaleTable) column(build int, note io.Writer) reporter { return reporter{t, build, note} }

func (r reporter) notef(format string, args ...any) {
	fmt.Fprintf(r.note, "%s %s: %s\n", time.Now().Format(time.TimeOnly), buildNames[r.build], fmt.Sprintf(format, args...))
}

func (r reporter) record(name string, value float64) {
	i := slices.IndexFunc(r.table.rows, func(row *scaleRow) bool { return row.name == name })
	if i < 0 {
		i, r.table.rows = len(r.table.rows), append(r.table.rows, &scaleRow{name: name})
	}
	r.table.rows[i].values[r.build] = &value
	r.notef("%s: %s", name, figure(&value))
}

func (t *scaleTable) print(out io.Writer) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "\n\t%s\t%s\tratio\n", buildNames[thisBuild], buildNames[earlierBuild])
	for _, row := range t.rows {
		this, earlier := row.values[thisBuild], row.values[earlierBuild]
		var ratio *float64
		if this != nil && earlier != nil && *earlier != 0 {
			ratio = new(*this / *earlier)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", row.name, figure(this), figure(earlier), figure(ratio))
	}
	w.Flush()
}

// figure formats a value with at least three significant digits, or a dash for none.
func figure(v *float64) string {
	switch {
	case v == nil:
		return "-"
	case *v >= 100:
		return strconv.FormatFloat(*v, 'f', 0, 64)
	}
	return strconv.FormatFloat(*v, 'g', 3, 64)
}

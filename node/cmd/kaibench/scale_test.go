package main

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestScaleRejectsBadFlags(t *testing.T) {
	for _, args := range []string{
		"-records 5000,2000", "-records 10", "-records many", "-memory lots", "-builds earlier", "-builds newer",
		"-suites all", "-skip load",
	} {
		name, _, _ := strings.Cut(args, " ")
		_, err := parseScale(strings.Fields(args), io.Discard)
		if !errors.As(err, new(usageError)) || !strings.HasPrefix(err.Error(), name) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

func TestScaleTableRelatesBuildsAndReferences(t *testing.T) {
	table := &scaleTable{}
	table.column(reference, io.Discard).record("Redis", 300)
	for build, rate := range []float64{thisBuild: 600, earlierBuild: 100} {
		r := table.column(build, io.Discard)
		r.record("join", rate)
		r.ratio("to Redis", "join", "Redis", reference)
		r.ratio("to a copy", "join", "copy", reference)
	}
	var out strings.Builder
	table.print(&out)
	const want = "Redis 300 this build earlier ratio join 600 100 6 to Redis 2 0.333 6"
	if got := strings.Join(strings.Fields(out.String()), " "); got != want {
		t.Errorf("got %q", got)
	}
}

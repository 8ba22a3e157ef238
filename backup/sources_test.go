package backup

import (
	"errors"
	"testing"
	"time"
)

func TestPlanSources(t *testing.T) {
	minute := func(n int) time.Time { return time.Date(2027, 1, 1, 0, n, 0, 0, time.UTC) }
	complete := func(name, cluster string, cut int) Summary {
		begin := Begin{Snapshot: name, Cluster: cluster, Cut: minute(cut)}
		return Summary{Begin: begin, Manifest: &Manifest{Begin: begin, Completed: minute(cut + 2)}}
	}
	failed := func(cluster string, cut int, err error) Summary {
		return Summary{Begin: Begin{Snapshot: "failed", Cluster: cluster, Cut: minute(cut)}, Err: err}
	}
	const tail = "base/tails/t"
	g := Founded{Cluster: "new", At: minute(10), Founding: []byte(`{"snapshot":"` + tail + `"}`)}
	damaged := failed("new", 30, ErrDamaged)
	base, first, timeout := complete("base", "old", 0), complete("first", "new", 20), errors.New("timeout")
	for name, c := range map[string]struct {
		all          []Summary
		at           time.Time
		base, origin string
		fails        bool
	}{
		"the origin":                {all: []Summary{base, complete("later", "old", 5)}, base: "base", origin: tail},
		"its own snapshot":          {all: []Summary{base, first}, base: "first"},
		"before its completion":     {all: []Summary{base, first}, at: minute(21), base: "base", origin: tail},
		"before the generation":     {all: []Summary{base, first}, at: minute(9)},
		"a damaged newest one":      {all: []Summary{first, damaged}, base: "first", fails: true},
		"the same, for a time":      {all: []Summary{first, damaged}, at: minute(40), base: "first"},
		"an unread one, for a time": {all: []Summary{failed("new", 30, timeout)}, at: minute(40), fails: true},
		"an unread older one":       {all: []Summary{failed("new", 15, timeout), first}, base: "first"},
		"one of another cluster":    {all: []Summary{first, failed("other", 30, timeout)}, base: "first"},
		"one of an unknown cluster": {all: []Summary{failed("", 0, timeout), first}, base: "first", fails: true},
	} {
		s, err := PlanSources(c.all, g, c.at)
		got := ""
		if s.Base != nil {
			got = s.Base.Snapshot
		}
		if got != c.base || s.Origin != c.origin || (err != nil) != c.fails {
			t.Errorf("%s: base %q, origin %q, error %v", name, got, s.Origin, err)
		}
	}
}

package history

import (
	"testing"
	"time"
)

const s = time.Second

func at(t time.Duration, kind Kind, value string) Op {
	return Op{Kind: kind, Key: "k", Value: value, Call: t * s, Return: t*s + time.Millisecond}
}

func unknown(op Op) Op { op.Return = Never; return op }

func expiring(op Op, ttl time.Duration) Op { op.TTL = ttl * s; return op }

func TestCheck(t *testing.T) {
	a, b := at(1, Set, "a"), at(20, Set, "b")
	interrupted := []Flush{{Call: 10 * s, Return: Never}}
	delayed := []Flush{{Delay: 30 * s, Call: 10 * s, Return: 11 * s}}
	before, after := []Recovery{{Point: 10 * s, At: 30 * s}}, []Recovery{{Point: 25 * s, At: 30 * s}}
	wrong := []ClockStep{{From: 100 * s, Until: 200 * s}}
	for name, c := range map[string]struct {
		legal      bool
		ops        []Op
		flushes    []Flush
		recoveries []Recovery
		steps      []ClockStep
	}{
		"a read":                {legal: true, ops: []Op{a, at(2, Hit, "a")}},
		"a lost write":          {ops: []Op{a, at(2, Miss, "")}},
		"a stale read":          {ops: []Op{a, b, at(21, Hit, "a")}},
		"a value never written": {ops: []Op{a, at(2, Hit, "x")}},
		"a resurrection":        {ops: []Op{a, at(2, Deleted, ""), at(3, Hit, "a")}},
		"a late unknown set":    {legal: true, ops: []Op{unknown(a), b, at(21, Hit, "b"), at(22, Hit, "a")}},
		"an unknown set, twice": {ops: []Op{unknown(a), at(2, Hit, "a"), b, at(22, Hit, "a")}},
		"its deletion":          {legal: true, ops: []Op{unknown(a), at(2, Deleted, "")}},
		"a deletion of nothing": {ops: []Op{a, at(2, Deleted, ""), at(3, Deleted, "")}},
		"a late unknown delete": {legal: true, ops: []Op{unknown(at(0, Deleted, "")), a, at(2, Miss, "")}},
		"an unknown delete, twice": {
			ops: []Op{unknown(at(0, Deleted, "")), a, at(2, Miss, ""), b, at(21, Miss, "")},
		},
		"around an expiry": {legal: true, ops: []Op{expiring(a, 10), at(10, Miss, ""), at(11, Hit, "a")}},
		"an early expiry":  {ops: []Op{expiring(a, 10), at(5, Miss, "")}},
		"a late expiry":    {ops: []Op{expiring(a, 10), at(15, Hit, "a")}},
		"a flushed value":  {ops: []Op{a, at(12, Hit, "a")}, flushes: []Flush{{Call: 10 * s, Return: 11 * s}}},

		"an expiry under wrong clocks": {legal: true, ops: []Op{expiring(a, 10), at(150, Hit, "a")}, steps: wrong},
		"a late expiry before them":    {ops: []Op{expiring(a, 10), at(50, Hit, "a")}, steps: wrong},
		"a late expiry after them":     {ops: []Op{expiring(a, 10), at(210, Hit, "a")}, steps: wrong},

		"an interrupted flush":    {legal: true, ops: []Op{b, at(200, Miss, "")}, flushes: interrupted},
		"it removes a late write": {ops: []Op{at(100, Set, "c"), at(200, Miss, "")}, flushes: interrupted},
		"it is undone":            {ops: []Op{a, at(12, Miss, ""), at(13, Hit, "a")}, flushes: interrupted},
		"a delayed flush":         {legal: true, ops: []Op{a, at(30, Hit, "a"), at(41, Miss, "")}, flushes: delayed},
		"it runs early":           {ops: []Op{a, at(30, Miss, "")}, flushes: delayed},
		"it runs late":            {ops: []Op{a, at(50, Hit, "a")}, flushes: delayed},
		"a recovery drops it when it was due": {
			ops: []Op{a, at(70, Hit, "a")}, flushes: delayed, recoveries: []Recovery{{Point: 55 * s, At: 60 * s}},
		},
		"a recovery to an earlier point drops it": {
			legal: true, ops: []Op{a, at(70, Hit, "a")}, flushes: delayed,
			recoveries: []Recovery{{Point: 35 * s, At: 60 * s}},
		},
		"a loss after the point":    {legal: true, ops: []Op{a, b, at(31, Hit, "a")}, recoveries: before},
		"a loss before the point":   {ops: []Op{a, b, at(31, Hit, "a")}, recoveries: after},
		"a loss of everything":      {ops: []Op{a, b, at(31, Miss, "")}, recoveries: before},
		"two results of a recovery": {ops: []Op{a, b, at(31, Hit, "b"), at(32, Hit, "a")}, recoveries: before},
	} {
		h := History{flushes: c.flushes, recoveries: c.recoveries, steps: c.steps}
		for _, op := range c.ops {
			h.Add(op)
		}
		if err := h.Check(); (err == nil) != c.legal {
			t.Errorf("%s: legal is %v, but the check says %v", name, c.legal, err)
		}
	}
}

func TestLeeway(t *testing.T) {
	h := History{
		steps:      []ClockStep{{From: 100 * s, Until: 200 * s}},
		recoveries: []Recovery{{Point: 310 * s, At: 320 * s}},
		flushes: []Flush{
			{Call: 10 * s, Return: Never}, {Call: 20 * s, Return: 21 * s},
			{Delay: 30 * s, Call: 30 * s, Return: 31 * s}, {Delay: 30 * s, Call: 300 * s, Return: 301 * s},
		},
	}
	for _, call := range []time.Duration{80, 95, 150, 210} {
		h.Add(expiring(at(call, Set, "a"), 10))
	}
	h.Add(at(150, Set, "b"))
	want := Leeway{
		AnyExpiry: 2, Expiring: 4, UnknownFlushes: 1, Flushes: 4,
		DroppedFlushes: 1, DelayedFlushes: 2,
	}
	if got := h.Leeway(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

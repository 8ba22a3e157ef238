//go:build linux && (amd64 || arm64)

package trials

import (
	"testing"
	"time"

	"kai/node/internal/test/rig"
)

func TestRegisters(t *testing.T) {
	at := func(second int, kind accessKind, value string) access {
		call := time.Duration(second) * time.Second
		return access{kind: kind, call: call, ret: call + time.Millisecond, value: value}
	}
	with := func(a access, edit func(*access)) access {
		edit(&a)
		return a
	}
	doubtful := func(a *access) { a.fate = rig.Unknown }
	brief := func(a *access) { a.ttl = 10 * time.Second }
	onOne := func(a *access) { a.conn = 1 }
	one, two := at(1, wrote, "1"), at(10, wrote, "2")
	record := func(second int, kind accessKind, flags uint32, expiry time.Duration) access {
		a := at(second, kind, "1")
		a.attributes = attributes{true, true, flags, period{expiry, expiry}}
		return a
	}
	const hour, day = time.Hour, 24 * time.Hour
	stored, touch := record(1, wrote, 7, hour), record(10, touched, 0, day)
	lost := []loss{{from: 5 * time.Second, struck: 20 * time.Second, ended: 30 * time.Second}}
	for name, c := range map[string]struct {
		accesses []access
		flushes  []access
		losses   []loss
		trouble  []period
		want     rule
	}{
		"the latest value":   {accesses: []access{one, two, at(11, readByQuorum, "2")}},
		"an older value":     {accesses: []access{one, two, at(11, readByQuorum, "1")}, want: ruleLatest},
		"a miss":             {accesses: []access{one, at(2, readCopy, absent)}, want: ruleLatest},
		"a concurrent write": {accesses: []access{one, two, at(10, readByQuorum, "1"), at(10, readByQuorum, "2")}},
		"a foreign value":    {accesses: []access{one, at(2, readByQuorum, "3")}, want: ruleValues},
		"a future value":     {accesses: []access{two, at(2, readByQuorum, "2")}, want: ruleValues},
		"a refused value": {want: ruleValues,
			accesses: []access{with(one, func(a *access) { a.fate = rig.NotApplied }), at(2, readNearest, "1")}},
		"a late write": {accesses: []access{with(one, doubtful), two, at(11, readByQuorum, "1")}},
		"a write that is applied twice": {want: ruleLatest,
			accesses: []access{with(one, doubtful), at(2, readByQuorum, "1"), two, at(11, readByQuorum, "1")}},
		"a read that goes back": {want: ruleLatest,
			accesses: []access{one, with(two, doubtful), at(11, readByQuorum, "2"), at(12, readByQuorum, "1")}},

		"a nearest read that lags": {accesses: []access{one, two, at(12, readNearest, "1")}},
		"one that lags too far":    {accesses: []access{one, two, at(20, readNearest, "1")}, want: ruleNearest},
		"one that awaits repair": {trouble: []period{{0, 11e9}},
			accesses: []access{one, two, at(20, readNearest, "1")}},
		"one after earlier trouble": {want: ruleNearest, trouble: []period{{0, 9e9}},
			accesses: []access{one, two, at(20, readNearest, "1")}},
		"one that misses its own write": {want: ruleNearest,
			accesses: []access{one, with(two, onOne), with(at(11, readNearest, "1"), onOne)}},

		"a flushed value": {want: ruleDeleted, flushes: []access{at(5, wrote, absent)},
			accesses: []access{one, at(6, readByQuorum, "1")}},
		"a miss after a flush": {flushes: []access{at(5, wrote, absent)},
			accesses: []access{one, at(6, readByQuorum, absent)}},
		"a late flush": {want: ruleLatest, flushes: []access{at(5, wrote, absent)},
			accesses: []access{two, at(11, readByQuorum, absent)}},

		"an expiry":        {accesses: []access{with(one, brief), at(12, readByQuorum, absent)}},
		"an early expiry":  {accesses: []access{with(one, brief), at(5, readByQuorum, absent)}, want: ruleLatest},
		"an expired value": {accesses: []access{with(one, brief), at(20, readByQuorum, "1")}, want: ruleExpiry},
		"a touched value": {
			accesses: []access{with(one, brief), with(at(9, touched, absent), brief), at(16, readByQuorum, "1")}},
		"a lost touch": {want: ruleLatest,
			accesses: []access{with(one, brief), with(at(9, touched, absent), brief), at(14, readByQuorum, absent)}},

		"a whole record": {accesses: []access{stored, record(2, readCopy, 7, hour+time.Second)}},
		"only its value": {accesses: []access{stored, at(2, readCopy, "1")}},
		"other flags":    {accesses: []access{stored, record(2, readNearest, 0, hour)}, want: ruleFlags},
		"no expiry":      {accesses: []access{stored, record(2, readNearest, 7, forever)}, want: ruleExpiryTime},
		"a later expiry": {accesses: []access{stored, record(2, readCopy, 7, hour+5e9)}, want: ruleExpiryTime},
		"a new expiry":   {accesses: []access{stored, touch, record(11, readCopy, 7, day)}},
		"the old expiry": {accesses: []access{stored, touch, record(11, readCopy, 7, hour)}, want: ruleExpiryTime},
		"a future touch": {accesses: []access{stored, touch, record(5, readCopy, 7, day)}, want: ruleExpiryTime},
		"a touch in doubt": {accesses: []access{
			stored, with(touch, doubtful), record(11, readCopy, 7, hour), record(12, readCopy, 7, day)}},
		"the expiry of an earlier value": {want: ruleExpiryTime,
			accesses: []access{touch, record(11, wrote, 7, hour), record(12, readCopy, 7, day)}},
		"an expiry that lags": {accesses: []access{stored, touch, record(12, readNearest, 7, hour)}},
		"an expiry that lags too far": {want: ruleNearest,
			accesses: []access{stored, touch, record(20, readNearest, 7, hour)}},
		"a touch in an announced loss": {losses: lost,
			accesses: []access{stored, touch, record(31, readCopy, 7, hour)}},
		"a revived value": {accesses: []access{one, at(2, wrote, absent), at(3, readCopy, "1")}, want: ruleDeleted},

		"an announced loss": {losses: lost, accesses: []access{one, two, at(31, readByQuorum, "1")}},
		"a larger loss":     {losses: lost, accesses: []access{one, at(31, readByQuorum, absent)}, want: ruleLatest},
		"a loss before it struck": {losses: lost, want: ruleLatest,
			accesses: []access{one, two, at(11, readByQuorum, "1")}},
		"a miss during the recovery": {losses: lost, accesses: []access{one, at(25, readByQuorum, absent)}},
		"one that outlasts it": {losses: lost, want: ruleLatest,
			accesses: []access{one, at(25, readByQuorum, absent), at(31, readByQuorum, absent)}},
		"a value that is lost later": {losses: lost, want: ruleLatest,
			accesses: []access{one, two, at(31, readByQuorum, "2"), at(32, readByQuorum, "1")}},
	} {
		r := registers{keys: map[string][]access{"k": c.accesses}, flushes: c.flushes, losses: c.losses}
		r.disturbances = c.trouble
		var got rule
		var why string
		r.judge(func(broken rule, _, text string) { got, why = broken, text })
		if got != c.want {
			t.Errorf("%s: the broken rule is %q, want %q; %s", name, got, c.want, why)
		}
	}
}

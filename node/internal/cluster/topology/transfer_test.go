package topology

import (
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/wire/message"
)

func TestReportCodec(t *testing.T) {
	want := report{records: 1, bytes: 2, pulled: 3, bytesRate: 4, pulledRate: 5, stored: 6, held: 1 << 40}
	b := appendReport(nil, want)
	if got, ok := parseReport(append(b, 9, 9)); !ok || got != want { // a later release may append fields
		t.Errorf("%+v %v", got, ok)
	}
	if _, ok := parseReport(b[:len(b)-1]); ok {
		t.Error("a truncated report was accepted")
	}
	sum := want
	sum.add(want)
	if sum.records != 2 || sum.held != 1<<41 || sum.stored != 12 {
		t.Errorf("%+v", sum)
	}
}

// Rates cover the last ten seconds, without the idle time before the first transfer.
func TestMeter(t *testing.T) {
	var m meter
	var c placement.Counters
	at := time.Unix(1000, 0)
	second := func(bytes, pulled uint64) {
		c.Bytes.Add(bytes)
		c.Pulled.Add(pulled)
		at = at.Add(time.Second)
		m.take(at, &c)
	}
	if b, p := m.rates(); b != 0 || p != 0 {
		t.Error(b, p)
	}
	for range 30 {
		second(0, 0)
	}
	if b, p := m.rates(); b != 0 || p != 0 {
		t.Error(b, p)
	}
	second(1000, 2)
	second(3000, 0)
	if b, p := m.rates(); b != 2000 || p != 1 {
		t.Error(b, p)
	}
	for range 6 {
		second(0, 0)
	}
	if b, p := m.rates(); b != 500 || p != 0.25 {
		t.Error(b, p)
	}
	for range 10 {
		second(0, 0)
	}
	if b, p := m.rates(); b != 0 || p != 0 {
		t.Error("old transfers still count", b, p)
	}
}

func TestSecondsLeft(t *testing.T) {
	for _, c := range []struct {
		t    console.Transfer
		want float64
	}{
		{console.Transfer{}, 0},
		{console.Transfer{LeftReplicas: 10}, -1},
		{console.Transfer{LeftReplicas: 10, ReplicasPerSecond: 2.5, BytesPerSecond: 1, LeftBytes: 1 << 40}, 4},
		{console.Transfer{LeftReplicas: 10, BytesPerSecond: 1 << 20, LeftBytes: 30 << 20}, 30},
	} {
		if got := secondsLeft(c.t); got != c.want {
			t.Errorf("%+v: %v, want %v", c.t, got, c.want)
		}
	}
}

func TestReplicaBytes(t *testing.T) {
	for _, c := range []struct {
		r    report
		want float64
	}{
		{report{}, 0},
		{report{stored: 1000, held: 10}, 100},
		{report{stored: 1000, held: 10, pulled: 20, bytes: 600}, 30},
		{report{stored: 1000, held: 10, pulled: 3, bytes: 600}, 100},
	} {
		if got := replicaBytes(c.r); got != c.want {
			t.Errorf("%+v: %v", c.r, got)
		}
	}
}

// The fixed overhead of a store is not data that would move.
func TestReportOfAnEmptyStore(t *testing.T) {
	top, _ := started(t, "a")
	top.o.DataBytes = func() int64 { return 100 << 20 }
	if r := top.localReport(); r.held != partitions || r.stored != 0 {
		t.Errorf("%d partitions of %d bytes", r.held, r.stored)
	}
}

func TestTransfersArePacedUnlessExempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top, _ := started(t, "a")
		top.o.Pacer = placement.NewPacer(placement.PacerOptions{Most: 1 << 20})
		top.o.Unthrottled = func(p ring.Partition) bool { return p == 0 }
		top.o.Pacer.Charge(1 << 20)
		for p := range ring.Partition(2) {
			start, done := time.Now(), make(chan struct{})
			top.Serve(&message.Call{
				Request:    message.Request{Kind: message.Transfer, Partition: p},
				Completion: cluster.Completion(func(*message.Call) { close(done) }),
			})
			<-done
			if waited := time.Since(start); (waited == 0) != (p == 0) {
				t.Errorf("partition %d waited %v", p, waited)
			}
		}
	})
}

func TestDeltaIsChargedForItsScan(t *testing.T) {
	var plain, delta message.Request
	delta.SetDelta(message.Delta{Since: 1})
	last, more := message.BeginPage(nil), message.EndPage(message.BeginPage(nil))
	got := [3]int{pageCost(&plain, more), pageCost(&delta, last), pageCost(&delta, more)}
	if want := [3]int{len(more), len(last), message.BulkPageBytes}; got != want {
		t.Errorf("charged %v, want %v", got, want)
	}
}

func TestRedundancyAndDeadlinesPrecedeTheBudget(t *testing.T) {
	move := func(from, to string) ring.Configuration {
		c := ring.Configuration{Epoch: 100}
		for _, id := range from {
			c.Members = append(c.Members, ring.NodeID(id))
		}
		for _, id := range to {
			c.Next = append(c.Next, ring.NodeID(id))
		}
		return c
	}
	for _, tt := range []struct {
		name string
		c    ring.Configuration
		want bool
	}{
		{"rebalancing", move("abc", "abd"), false},
		{"replacing a dead node", move("abx", "abc"), true},
		{"a dead node stays", move("abx", "acx"), false},
		{"repair beside a dead node", move("abx", ""), false},
		{"too few replicas", move("ab", "abc"), true},
		{"termination deadline", move("abd", "abc"), true},
	} {
		top, n := started(t, "a", "b", "c", "d")
		top.o.Pacer = placement.NewPacer(placement.PacerOptions{Most: 1 << 20})
		top.o.HasDeadline = func(id ring.NodeID) bool { return id == "d" }
		n.table.Adopt(0, tt.c)
		if got := top.pacer(0) != top.o.Pacer; got != tt.want || top.pacer(0) == nil {
			t.Errorf("%s: ignores the budget: %v", tt.name, got)
		}
	}
}

package memcache

import (
	"log/slog"
	"testing"
	"time"
)

// longWait is far above the latency of a healthy node.
const longWait = 250 * time.Millisecond

// meter feeds a shedder with waits on a clock of its own.
type meter struct {
	shedder
	now     int64
	seconds uint64
}

func newMeter() *meter {
	m := &meter{now: int64(time.Hour)}
	m.log = slog.New(slog.DiscardHandler)
	return m
}

// serve reports n requests with the same wait, evenly spread over a period. The given percentage of them is wasted.
func (m *meter) serve(n, wasted int, wait, period time.Duration) {
	for i := range n {
		sweeps := m.now / int64(lookEvery)
		m.now += int64(period) / int64(n)
		m.noteRead(m.now, wait)
		if i*wasted%100 < wasted {
			m.noteWaste(m.now)
		} else {
			m.noteReply(m.now)
		}
		if m.now/int64(lookEvery) > sweeps {
			m.seconds += m.review(m.now)
		}
	}
}

func TestOnlyLastingWasteIsOverload(t *testing.T) {
	for name, traffic := range map[string]func(*meter){
		"patient clients":        func(m *meter) { m.serve(4000, 0, 5*time.Second, time.Minute) },
		"a few impatient ones":   func(m *meter) { m.serve(4000, 10, time.Second, time.Minute) },
		"an outage of the Store": func(m *meter) { m.serve(4000, 100, 0, time.Minute) },
		"the backlog of a pause": func(m *meter) { m.serve(4000, 100, 5*time.Second, wastingFor/2) },
		"pauses with silence between": func(m *meter) {
			for range 10 {
				m.serve(100, 100, time.Second, time.Millisecond)
				m.now += int64(time.Second)
			}
		},
		"bursts that drain": func(m *meter) {
			for range 10 {
				m.serve(1000, 100, time.Second, wastingFor/2)
				m.serve(1000, 0, 0, time.Millisecond)
			}
		},
	} {
		m := newMeter()
		traffic(m)
		if m.active() || m.seconds > 0 {
			t.Errorf("%s: the node sheds load", name)
		}
	}
}

func TestBurstsOfACPUQuotaDoNotHideOverload(t *testing.T) {
	m := newMeter()
	for range 10 {
		m.serve(90, 50, time.Second, 90*time.Millisecond)
		m.serve(10, 0, 0, 10*time.Millisecond)
	}
	if !m.active() {
		t.Error("the node does not shed load")
	}
}

// flooded returns a shedder that has admitted far more connections than its credit.
func flooded(t *testing.T) *meter {
	m := newMeter()
	m.serve(1000, 100, time.Second, time.Second)
	m.addCredit(m.now, -1000)
	m.serve(1000, 100, time.Second, 2*time.Second)
	if !m.active() || m.credit >= 1 || m.seconds != 3 {
		t.Fatalf("shedding: %t, for %d s, with a credit of %.0f", m.active(), m.seconds, m.credit)
	}
	return m
}

func TestSheddingEndsWithTheWaste(t *testing.T) {
	for name, traffic := range map[string]func(*meter){
		"prompt replies":                  func(m *meter) { m.serve(1000, 0, 0, 3*time.Second) },
		"late replies to patient clients": func(m *meter) { m.serve(10_000, 0, time.Second, 10*time.Second) },
		"silence": func(m *meter) {
			for range 2 * time.Second / lookEvery {
				m.now += int64(lookEvery)
				m.review(m.now)
			}
		},
	} {
		m := flooded(t)
		if traffic(m); m.active() {
			t.Errorf("%s: the node still sheds load", name)
		}
	}
}

func TestNewConnectionsGetAShareBesideEstablishedOnes(t *testing.T) {
	const replies = 64_000
	m, admitted := flooded(t), 0
	for range replies / 100 {
		m.serve(100, 0, time.Second, 100*time.Millisecond)
		for ; m.active() && m.credit >= 1; admitted++ {
			m.addCredit(m.now, -1)
		}
	}
	if share := int(replies * earnedBehind); admitted < share*9/10 || admitted > share {
		t.Errorf("%d connections were admitted, want about %d", admitted, share)
	}
}

func TestPromptReadsAreOnlySampled(t *testing.T) {
	var g lag
	now := int64(time.Hour)
	measure := func(reads int, wait time.Duration) (measured int) {
		for range reads {
			now += int64(100 * time.Microsecond)
			if now >= g.trustedUntil.Load() {
				g.note(now, wait, false)
				measured++
			}
		}
		return measured
	}
	measure(2000, 0)
	if n := measure(10_000, 0); n != int(time.Second/sampleEvery) {
		t.Errorf("%d reads were measured in a second", n)
	}
	now += int64(longWait)
	if n := measure(500, 0); n != 500 {
		t.Errorf("%d of 500 reads were measured after a silence, which may have been a pause", n)
	}
	if n := measure(10_000, promptWithin); n != 10_000 {
		t.Errorf("%d of 10,000 late reads were measured", n)
	}
}

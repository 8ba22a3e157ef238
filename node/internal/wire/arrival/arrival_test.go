package arrival

import (
	"math/rand/v2"
	"testing"
	"time"
	"unsafe"

	"kai/node/record"
)

// machine has a monotonic clock that drifts, and stands still while the machine is suspended.
type machine struct {
	*Clocks
	now, suspendedFor time.Duration
	drift             time.Duration // in each millisecond
}

// A proven order is true whatever the delays, also if any one machine is suspended now and then,
// and most orders are proven.
func TestProvenOrderIsTrue(t *testing.T) {
	pairs, proofs := 0, 0
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		var machines [3]machine
		for i := range machines {
			machines[i] = machine{Clocks: NewClocks(r.Uint64()), now: time.Hour, drift: time.Duration(r.IntN(200))}
		}
		pass := func(milliseconds int) {
			for range milliseconds {
				for i := range machines {
					if m := &machines[i]; m.suspendedFor > 0 {
						m.suspendedFor -= time.Millisecond
					} else {
						m.now += time.Millisecond + m.drift
					}
				}
			}
		}
		judge, marks := &machines[0], []Mark{}
		for range 400 {
			pass(1 + r.IntN(50))
			switch m := &machines[r.IntN(3)]; {
			case m.suspendedFor > 0:
			case m == &machines[seed%3] && r.IntN(30) == 0:
				m.suspendedFor = time.Duration(r.IntN(2000)) * time.Millisecond
			case m != judge && r.IntN(2) == 0:
				asked := judge.now
				pass(r.IntN(1 << r.IntN(10)))
				reading := m.Mark(m.now)
				pass(r.IntN(1 << r.IntN(10)))
				judge.Observe(reading, asked, judge.now)
			default:
				marks = append(marks, m.Mark(m.now))
			}
			recent := marks[max(0, len(marks)-20):]
			for i, earlier := range recent {
				for _, later := range recent[i+1:] {
					if lead, proven := judge.Lead(later, earlier); lead > 0 && proven {
						t.Fatalf("seed %d: %v is proven to precede %v by %v", seed, later, earlier, lead)
					}
					pairs++
					if lead, proven := judge.Lead(earlier, later); lead > 0 && proven {
						proofs++
					}
				}
			}
		}
	}
	if 2*proofs < pairs {
		t.Errorf("only %d of %d orders are proven", proofs, pairs)
	}
}

func TestOrderIsProvenAfterMinutes(t *testing.T) {
	own, peer := NewClocks(1), NewClocks(2)
	for now := time.Hour; now < 70*time.Minute; now += 250 * time.Millisecond {
		own.Observe(peer.Mark(now), now-time.Millisecond, now+time.Millisecond)
	}
	if lead, proven := own.Lead(own.Mark(65*time.Minute), peer.Mark(65*time.Minute+time.Second)); !proven {
		t.Errorf("a lead of %v is not proven", lead)
	}
	if n := len(*(*own.peers.Load())[peer.id].Load()); n > maxReadings {
		t.Errorf("%d readings are kept", n)
	}
}

func TestUnknownClockOrdersNothing(t *testing.T) {
	own, stranger := NewClocks(1), NewClocks(2)
	a, b := own.Mark(time.Hour), stranger.Mark(2*time.Hour)
	for _, pair := range [][2]Mark{{a, b}, {b, a}} {
		if lead, proven := own.Lead(pair[0], pair[1]); lead > 0 || proven {
			t.Errorf("lead %v, proven: %t", lead, proven)
		}
	}
}

func TestEncoding(t *testing.T) {
	m := Mark{At: -5, Clock: 7, Policy: Report, Effect: Swapped}
	if enc := m.Append(nil); len(enc) != Len || Parse(enc) != m || Parse(enc[1:]).Known() {
		t.Errorf("%x is parsed as %v", enc, Parse(enc))
	}
}

// A table that has seen a quarter of its capacity in keys has nearly all of them, however often one was written.
func TestTableKeepsRecentKeys(t *testing.T) {
	if size := unsafe.Sizeof(bucket{}); size != bucketBytes {
		t.Fatalf("a bucket has %d bytes", size)
	}
	table, r := NewTable(TableOptions{Bytes: 1 << 20}), rand.New(rand.NewPCG(1, 2))
	hashes, mark := make([]uint64, 10_000), Mark{At: 1, Clock: 2, Effect: Added}
	for i := range hashes {
		hashes[i] = r.Uint64()
		for version := range record.Version(10) {
			table.Put(hashes[i], 1+version, mark)
		}
	}
	missing := 0
	for _, hash := range hashes {
		if table.Get(hash, 10) != mark {
			missing++
		}
		if table.Get(hash, 11).Known() {
			t.Fatal("another version has the mark")
		}
	}
	if missing > len(hashes)/100 {
		t.Errorf("%d of %d keys are missing", missing, len(hashes))
	}
}

package seal

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/lifecycle"
)

// machine is a node's disk, replica and bucket.
type machine struct {
	stored          []byte
	diskErr         error
	sealed, retired bool
	ended, loading  bool
	diverged        atomic.Int32
}

func (m *machine) Meta(string) ([]byte, error) { return m.stored, nil }
func (m *machine) Seal() error                 { m.sealed = true; return nil }
func (m *machine) Unseal()                     { m.sealed = false }
func (m *machine) RefuseReads(bool)            {}
func (m *machine) SetVoting(on bool)           { m.retired = !on }

func (m *machine) PutMeta(_ string, value []byte, done interface{ Committed(error) }) {
	if m.diskErr == nil {
		m.stored = value
	}
	done.Committed(m.diskErr)
}

func (m *machine) boot(t *testing.T) *Seal {
	t.Helper()
	m.sealed, m.retired = false, false
	life := lifecycle.New(lifecycle.Options{Logger: slog.New(slog.DiscardHandler), OnTransition: func(c lifecycle.Transition) {
		if !c.Legal() {
			t.Errorf("illegal transition %+v", c)
		}
	}})
	s := New(Options{Self: "a", Meta: m, Lifecycle: life})
	if err := s.Attach(Cluster{
		Founding: ring.Founding{ClusterID: "c", Partitions: 16}, Replica: m,
		Loading: func() bool { return m.loading },
		Level:   func(context.Context, ring.Partition) (int, error) { return int(m.diverged.Load()), nil },
		Ended:   func(context.Context) (bool, error) { return m.ended, nil },
	}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (m *machine) expect(t *testing.T, s *Seal, want console.SealState) {
	t.Helper()
	if s.State() != want || s.o.Lifecycle.Closed() != (want != console.SealOpen) || m.retired != (want == console.SealEnded) ||
		!m.retired && m.sealed != (want == console.SealSet) {
		t.Errorf("want %s: state %s, closed %v, sealed %v, retired %v", want, s.State(), s.o.Lifecycle.Closed(), m.sealed, m.retired)
	}
}

// request asks for a state and expects an error that contains refusal, or none if that is empty.
func request(t *testing.T, s *Seal, state console.SealState, refusal string) {
	t.Helper()
	_, err := s.Seal(t.Context(), "c", state)
	if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
		t.Errorf("request for %s: got %v, want %q", state, err, refusal)
	}
}

func TestEveryTransitionAndRestart(t *testing.T) {
	for from := range states {
		for to := range states {
			m := &machine{ended: from == console.SealEnded}
			s := m.boot(t)
			request(t, s, from, "")
			m.ended = to == console.SealEnded
			want, refusal := to, ""
			if from == console.SealEnded && to != from {
				want, refusal = from, "has ended"
			}
			request(t, s, to, refusal)
			m.expect(t, s, want)
			if want == console.SealQuiet {
				want = console.SealOpen
			}
			m.expect(t, m.boot(t), want)
		}
	}
}

func TestRefusals(t *testing.T) {
	if _, err := New(Options{}).Seal(t.Context(), "c", ""); !errors.Is(err, cluster.ErrNotBootstrapped) {
		t.Errorf("before Attach: %v", err)
	}
	m := &machine{}
	s := m.boot(t)
	if _, err := s.Seal(t.Context(), "other", console.SealSet); err == nil {
		t.Error("sealed on behalf of another cluster")
	}
	m.loading = true
	request(t, s, console.SealSet, "not bootstrapped")
	m.loading = false
	request(t, s, "shut", "must be open")
	request(t, s, console.SealEnded, "no seal")
	request(t, s, console.SealSet, "")
	m.ended = true
	request(t, s, console.SealOpen, "has ended")
	request(t, s, console.SealQuiet, "has ended")
	m.expect(t, s, console.SealSet)
}

func TestDiskFailure(t *testing.T) {
	full := errors.New("disk full")
	m := &machine{diskErr: full}
	s := m.boot(t)
	request(t, s, console.SealSet, "disk full")
	m.diskErr = nil
	request(t, s, console.SealOpen, "") // undoes the half-applied seal
	m.expect(t, s, console.SealOpen)

	request(t, s, console.SealSet, "")
	m.diskErr = full
	request(t, s, console.SealOpen, "disk full")
	m.expect(t, s, console.SealSet)
}

func TestFreezeOutlastsUndoButNotRestart(t *testing.T) {
	m := &machine{}
	s := m.boot(t)
	request(t, s, console.SealQuiet, "")
	if err := s.Freeze(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	request(t, s, console.SealOpen, "")
	if !s.o.Lifecycle.Closed() || !m.sealed {
		t.Error("an undo reopened a frozen node")
	}
	m.expect(t, m.boot(t), console.SealOpen)
}

func TestSettleWaitsForReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{}
		s := m.boot(t)
		if _, err := s.Settle(t.Context(), "c"); err == nil {
			t.Error("an open node settled")
		}
		request(t, s, console.SealQuiet, "")
		m.diverged.Store(3)
		time.AfterFunc(time.Minute, func() { m.diverged.Store(0) })
		short, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := s.Settle(short, "c"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("while replicas differ: %v", err)
		}
		if _, err := s.Settle(t.Context(), "c"); err != nil {
			t.Error(err)
		}
	})
}

package lifecycle

import (
	"context"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/cluster"
)

const (
	// readyMark names the stored flag of a node that has been ready. An earlier start alone proves nothing: a new
	// node may have been restarted because it never became ready.
	readyMark = "ready"
	// reminderInterval is how often the log repeats why the node is not fully ready. Alarms rely on it.
	reminderInterval = time.Minute
	// holdPoll is the longest interval of polls while requests are held.
	holdPoll = 100 * time.Millisecond
)

// WasReady reports whether the node has been ready since it started.
func (m *Machine) WasReady() bool { return m.firstReady.Load() != nil }

// ReadyBefore reports whether the node was ready in an earlier run. Call it after Attach.
func (m *Machine) ReadyBefore() bool { return m.cluster.Load().readyBefore }

// Run releases held requests, logs changes of readiness, and records the first time that the node is ready, until ctx
// ends. It returns nil. Reports wake it at once. It polls for the conditions that have no event, such as the quorums
// in reach.
func (m *Machine) Run(ctx context.Context) error {
	last := loggedReadiness{at: time.Now()}
	waker := waker{Machine: m}
	for {
		s := m.Status()
		holding := waker.update(s)
		if last = m.logReadiness(s, last); s.Ready && !m.WasReady() {
			m.firstReady.Store(new(time.Now()))
			// If this write fails, the next start merely waits for all quorums.
			m.o.Store.PutMeta(readyMark, []byte{1}, cluster.CommitFunc(func(error) {}))
			if m.o.OnReady != nil {
				m.o.OnReady()
			}
		}
		interval := 20 * time.Millisecond
		if !s.Open || m.WasReady() {
			interval = time.Second
		} else if time.Since(m.cluster.Load().attached) > linkGrace {
			interval = 200 * time.Millisecond // it may wait for hours of transfers
		}
		if holding {
			interval = min(interval, holdPoll)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-m.changed:
		case <-beat.Next(interval):
		}
	}
}

type loggedReadiness struct {
	ready, fully bool
	at           time.Time
}

func (m *Machine) logReadiness(s Status, last loggedReadiness) loggedReadiness {
	now := loggedReadiness{s.Ready, s.Ready && len(s.Reasons) == 0, time.Now()}
	switch same := now.ready == last.ready && now.fully == last.fully; {
	case s.Stop != "" || same && (now.fully || now.at.Sub(last.at) < reminderInterval):
		now.at = last.at
	case now.fully:
		m.o.Logger.Info("node is ready")
	case now.ready:
		m.o.Logger.Warn("node is ready, but some partitions are unavailable", "reasons", s.Reasons)
	case last.ready:
		m.o.Logger.Warn("node is no longer ready", "reasons", s.Reasons)
	default:
		m.o.Logger.Warn("node is still not ready", "reasons", s.Reasons)
	}
	return now
}

// HasBeenReady reports whether a node is known to have been ready with this store.
func HasBeenReady(store cluster.Meta) bool {
	mark, _ := store.Meta(readyMark) // the store reports its own failures
	return len(mark) > 0
}

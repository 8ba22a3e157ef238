package health

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/cluster/query"
	"kai/node/internal/lifecycle"
)

const (
	reportTopic, historyTopic, eventsTopic = "health", "history", "events"
	// queryTimeout bounds what a hung node adds to a request.
	queryTimeout = 1500 * time.Millisecond
	maxDownLinks = 4
)

// Lifecycle is the local node's state. *lifecycle.Machine implements it.
type Lifecycle interface {
	Status() lifecycle.Status
	Facts() lifecycle.Facts
	WasReady() bool
}

// Options lists the sources of a Monitor. Only the functions for the bucket may wait for the disk or the network.
type Options struct {
	Self    ring.NodeID
	Started time.Time
	Policy  Policy
	Queries *query.Service
	View    func() *ring.View
	Links   func() []console.Link
	// Status includes Ready and Reasons.
	Status    func() console.Status
	Lifecycle Lifecycle
	// Report describes the local node. The Monitor adds what the other options tell.
	Report  func() Report
	Clients Clients
	// Sample, if not nil, is called after each step of the traffic history.
	Sample func()
	// ProbeBucket is nil without a bucket.
	ProbeBucket func(context.Context) error
	// OtherClusters, if not nil, returns the other names that are registered in the bucket. It follows each probe.
	OtherClusters func(context.Context) ([]string, error)
	// Logger, if not nil, receives the conditions that need an operator.
	Logger *slog.Logger
}

// Cluster lists the sources that exist once the data path is open.
type Cluster struct {
	Quorum ring.Quorum
	Table  cluster.Table
	// NewestSnapshot returns the cut of the newest complete snapshot, or the zero time.
	NewestSnapshot func() time.Time
}

// Monitor implements web.Overview. It is safe for concurrent use.
type Monitor struct {
	o       Options
	cluster atomic.Pointer[Cluster]
	sampler *sampler
	prober  *prober
	events  eventLog
	history *series
	current cached[*survey]
	pulled  cached[bool]
	latest  atomic.Pointer[Observation]

	mu          sync.Mutex
	nodeHistory map[string]*series
}

// survey is the result of asking all nodes once.
type survey struct {
	facts     Facts
	health    func() console.Health
	ownership func() console.Ownership
}

type reportQuestion struct {
	// Probe asks for a recent test of the bucket.
	Probe bool `json:"probe"`
	// DigestKey is the key of Report.KeyedDigests. It is random, and is discarded after the survey.
	DigestKey string `json:"digest_key,omitempty"`
}

// New returns a Monitor that answers other nodes' queries at once.
func New(o Options) *Monitor {
	m := &Monitor{
		o: o, sampler: newSampler(o.Clients), prober: newProber(o),
		history: newSeries(), nodeHistory: map[string]*series{},
	}
	m.sampler.also = o.Sample
	query.Handle(o.Queries, reportTopic, func(_ context.Context, q reportQuestion) (Report, error) {
		return m.report(q), nil
	})
	query.Handle(o.Queries, historyTopic, func(_ context.Context, q historyQuestion) ([]sample, error) {
		return m.sampler.after(q), nil
	})
	query.Handle(o.Queries, eventsTopic, func(context.Context, struct{}) ([]event, error) {
		return m.events.all(), nil
	})
	return m
}

// Attach marks the data path as open.
func (m *Monitor) Attach(c Cluster) {
	m.sampler.excuse()
	m.cluster.Store(&c)
}

// Run samples traffic and records events until ctx ends, and returns nil.
func (m *Monitor) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	for _, run := range []func(context.Context){m.sampler.run, m.prober.run, m.watch, m.observe} {
		tasks.Go(func() { run(ctx) })
	}
	tasks.Wait()
	return nil
}

func (m *Monitor) linked() map[string]bool { return linked(string(m.o.Self), m.o.Links()) }

func (m *Monitor) report(q reportQuestion) Report {
	now := time.Now()
	r := m.o.Report()
	var bucket *BucketAccess
	if m.o.ProbeBucket != nil {
		bucket = m.prober.result(q.Probe || r.BackupError != "")
	}
	r.keyDigests(q.DigestKey)
	r.boundUsers()
	r.Now, r.UptimeSeconds, r.Bucket = now, now.Sub(m.o.Started).Round(time.Second).Seconds(), bucket
	r.setLifecycle(m.o.Lifecycle.Status())
	if m.cluster.Load() == nil {
		m.sampler.excuse()
	}
	r.Erasures = m.recentErasures()
	r.Recent, r.RequestsPerSecond = m.sampler.recent()
	r.Reasons, r.BackupError, r.DiskFailure = plainList(r.Reasons), plain(r.BackupError), plain(r.DiskFailure)
	up := m.linked()
	for _, info := range m.o.View().Nodes {
		if info.Alive && info.Slot >= 0 && !up[string(info.ID)] && len(r.DownLinks) < maxDownLinks {
			r.DownLinks = append(r.DownLinks, string(info.ID))
		}
	}
	r.Took = time.Since(now)
	return r
}

// gather asks every node with a working link for its report. Links notice a failure long before gossip does.
func (m *Monitor) gather(ctx context.Context, probe bool) Facts {
	asked := []ring.NodeID{m.o.Self}
	for _, l := range m.o.Links() {
		if l.Up {
			asked = append(asked, ring.NodeID(l.Node))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	answers := map[string]*query.Answer[Report]{}
	key := rand.Text()
	question := func(ring.NodeID) any { return reportQuestion{Probe: probe, DigestKey: key} }
	for _, a := range query.AskEach[Report](ctx, m.o.Queries, asked, reportTopic, question) {
		answers[string(a.Node)] = &a
		if len(a.Value.Erasures) > 0 {
			m.events.merge(a.Value.Erasures...)
		}
	}

	c := m.cluster.Load() // before Status, which is then open whenever there is a placement
	f := Facts{Policy: m.o.Policy, Status: m.o.Status()}
	if c != nil {
		f.Quorum, f.Placement = c.Quorum, cluster.Configurations(c.Table)
	} else {
		f.Status.Cluster.ID = ""
	}
	up := linked(f.Status.NodeID, f.Status.Links)
	for _, row := range f.Status.Nodes {
		n := Node{Node: row, Silent: console.SilentTimeout}
		switch a := answers[row.ID]; {
		case a != nil && a.Err == nil:
			n.Report, n.Silent = &a.Value, ""
			n.Uncertainty = max(0, a.Received.Sub(a.Sent)-a.Value.Took) / 2
			n.Skew = a.Value.Now.Sub(a.Sent.Add(n.Uncertainty))
		case !up[row.ID] || a != nil && errors.Is(a.Err, query.ErrUnreachable):
			n.Silent = absence(row)
		}
		f.Nodes = append(f.Nodes, n)
	}
	return f
}

// lifetime is how long a survey of so many nodes is reused.
func lifetime(nodes int) time.Duration { return time.Second + time.Duration(nodes)*10*time.Millisecond }

func (m *Monitor) survey() *survey {
	return m.current.get(lifetime(len(m.o.View().Nodes)), func() *survey {
		s := &survey{facts: m.gather(context.Background(), true)}
		s.health = sync.OnceValue(func() console.Health { return Assess(s.facts) })
		s.ownership = sync.OnceValue(func() console.Ownership { return ownership(&s.facts) })
		return s
	})
}

// Health implements web.Overview.
func (m *Monitor) Health() console.Health { return m.survey().health() }

// Ownership implements web.Overview.
func (m *Monitor) Ownership() console.Ownership { return m.survey().ownership() }

// Nodes implements web.Overview.
func (m *Monitor) Nodes() console.Nodes {
	f := &m.survey().facts
	out := console.Nodes{NodeID: f.Status.NodeID, At: f.Status.Now, Nodes: []console.NodeDetail{}}
	for _, n := range f.Nodes {
		detail := console.NodeDetail{Node: n.Node, Silent: n.Silent}
		if n.Report != nil {
			detail.Report = new(n.Report.NodeReport)
		}
		out.Nodes = append(out.Nodes, detail)
	}
	return out
}

// cached holds a value that is expensive to get. Concurrent callers share one call of fetch.
type cached[T any] struct {
	mu    sync.Mutex
	value T
	at    time.Time
}

func (c *cached[T]) get(maxAge time.Duration, fetch func() T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.at) > maxAge {
		c.value = fetch()
		c.at = time.Now()
	}
	return c.value
}

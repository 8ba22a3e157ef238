package health

import (
	"context"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
)

const (
	// settle is how long after the end of a step all nodes are expected to have sampled it.
	settle = time.Second
	// maxNodeSeries bounds the series of single nodes that are kept.
	maxNodeSeries = 8
)

type historyQuestion struct {
	Since int64 `json:"since"`
	// Fine is always true. Without it, release 0.7.0 answers with a coarser histogram than sample.Fine.
	Fine bool `json:"fine"`
}

// series merges the samples of one node or of all. It fetches each sample once, so a refresh costs little and a node's
// traffic stays in the series after the node has gone.
type series struct {
	mu      sync.Mutex // held during a refresh
	fetched time.Time
	end     int64                 // of the newest step that is shown
	steps   map[int64]*mergedStep // by their end
	cursors map[ring.NodeID]int64 // the newest step that was merged for each node
	silent  []string
}

type mergedStep struct {
	sample
	nodes int
}

func newSeries() *series {
	return &series{steps: map[int64]*mergedStep{}, cursors: map[ring.NodeID]int64{}}
}

// History implements web.Overview.
func (m *Monitor) History(node string, since int64) (console.History, error) {
	s, err := m.seriesOf(node)
	if err != nil {
		return console.History{}, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	end := time.Now().Add(-settle).Truncate(step).Unix()
	if end != s.end || len(s.silent) > 0 && time.Since(s.fetched) > step/2 {
		m.refresh(s, node, end)
	}
	h := s.render(since)
	h.NodeID, h.Node = string(m.o.Self), node
	return h, nil
}

func (m *Monitor) seriesOf(node string) (*series, error) {
	if node == "" {
		return m.history, nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.nodeHistory[node] == nil {
		if _, known := m.o.View().Find(ring.NodeID(node)); !known {
			return nil, fmt.Errorf("no node has the ID %q; /api/nodes lists the nodes", plain(node))
		}
		if len(m.nodeHistory) >= maxNodeSeries {
			clear(m.nodeHistory)
		}
		m.nodeHistory[node] = newSeries()
	}
	return m.nodeHistory[node], nil
}

// refresh merges the steps up to end that s lacks. only names the node of the series, if it has one.
func (m *Monitor) refresh(s *series, only string, end int64) {
	start := end - int64(historySteps)*stepSeconds
	maps.DeleteFunc(s.steps, func(t int64, _ *mergedStep) bool { return t <= start })
	maps.DeleteFunc(s.cursors, func(_ ring.NodeID, t int64) bool { return t <= start })
	var asked []ring.NodeID
	up := m.linked()
	s.silent = nil
	for _, info := range m.o.View().Nodes {
		switch id := string(info.ID); {
		case only != "" && id != only:
		case up[id]:
			asked = append(asked, info.ID)
		case info.Alive || id == only:
			s.silent = append(s.silent, id)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	question := func(id ring.NodeID) any { return historyQuestion{Since: max(start, s.cursors[id]), Fine: true} }
	for _, a := range query.AskEach[[]sample](ctx, m.o.Queries, asked, historyTopic, question) {
		if a.Err != nil || len(a.Value) == 0 && s.cursors[a.Node] < end && s.cursors[a.Node] != 0 {
			s.silent = append(s.silent, string(a.Node))
		}
		for _, next := range a.Value {
			if next.Time <= max(start, s.cursors[a.Node]) || next.Time > end || next.Time%stepSeconds != 0 {
				continue
			}
			if s.steps[next.Time] == nil {
				s.steps[next.Time] = new(mergedStep)
			}
			s.steps[next.Time].add(&next)
			s.steps[next.Time].nodes++
			s.cursors[a.Node] = next.Time
		}
	}
	s.end, s.fetched = end, time.Now()
}

func (s *series) render(since int64) console.History {
	h := console.History{StepSeconds: int(stepSeconds), Times: []int64{}, Reporting: []int{}, Silent: s.silent}
	columns := []*[]*float64{&h.Reads, &h.Writes, &h.Errors, &h.Refusals, &h.P50, &h.P99, &h.P999}
	for _, c := range columns {
		*c = []*float64{}
	}
	for t := s.end - int64(historySteps-1)*stepSeconds; t <= s.end; t += stepSeconds {
		if t <= since {
			continue
		}
		values, nodes := make([]*float64, len(columns)), 0
		if m := s.steps[t]; m != nil {
			nodes, values = m.nodes, []*float64{
				rate(m.Reads), rate(m.Writes), rate(m.Errors), rate(m.Refusals),
				m.percentile(0.5), m.percentile(0.99), m.percentile(0.999),
			}
		}
		h.Times, h.Reporting = append(h.Times, t), append(h.Reporting, nodes)
		for i, c := range columns {
			*c = append(*c, values[i])
		}
	}
	return h
}

func rate(n uint64) *float64 {
	perSecond := float64(n) / step.Seconds()
	return &perSecond
}

// percentile returns a latency in milliseconds, or nil without requests.
func (s *sample) percentile(share float64) *float64 {
	latency, ok := s.Fine.Percentile(share)
	if !ok {
		return nil
	}
	return new(math.Round(latency.Seconds()*1e7) / 1e4)
}

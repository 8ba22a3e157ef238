package inspect

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"kai/node/console"
	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/query"
	"kai/node/internal/frontend/hotkeys"
)

const (
	topicSample  = "keys.sample"
	topicCorrect = "keys.correct"

	// reportKeys of each kind fit in query.MaxAnswer.
	reportKeys = 2 * console.MaxTopKeys
	// minSamples keeps out keys that were sampled once, which says nothing about their rate.
	minSamples = 1.5
	// checkBudget is the time after which no further batch of large keys is checked against the replicas.
	checkBudget = 3 * time.Second
)

var note = fmt.Sprintf("This is a sample of recent requests, not a scan. Rates are estimates over about %.0f seconds. "+
	"The largest keys are among those read or written in the last %.0f minutes; values under %d KiB appear only if "+
	"they were sampled.", hotkeys.Window.Seconds(), hotkeys.LargeWindow.Minutes(), hotkeys.LargeBytes>>10)

type sampleQuestion struct {
	Limit int `json:"limit"`
}

type correction struct {
	Sizes []hotkeys.Large `json:"sizes"`
}

func (in *Inspector) answerSample(_ context.Context, q sampleQuestion) (hotkeys.Report, error) {
	return in.o.Sampler.Report(min(max(q.Limit, 0), reportKeys)), nil
}

func (in *Inspector) answerCorrect(_ context.Context, q correction) (struct{}, error) {
	in.o.Sampler.Correct(q.Sizes)
	return struct{}{}, nil
}

// TopKeys implements web.KeyInspector.
func (in *Inspector) TopKeys(ctx context.Context, limit int) (console.TopKeys, error) {
	c := in.o.Cluster()
	if c == nil {
		return console.TopKeys{}, errNoDataPath
	}
	top := console.TopKeys{
		Sampled: true, Note: note, WindowSeconds: hotkeys.Window.Seconds(),
		Missing: []console.MissingNode{}, Hottest: []console.HotKey{}, Largest: []console.LargeKey{},
	}
	var hot []hotkeys.Hot
	var large []hotkeys.Large
	sizes := sizeCheck{in: in, cluster: c}
	// Spare keys make up for those that a node ranks lower than the cluster does, and for deleted ones.
	question := sampleQuestion{Limit: max(2*limit, batchKeys)}
	for _, a := range query.AskAll[hotkeys.Report](ctx, in.o.Queries, topicSample, question) {
		if a.Err != nil {
			top.Missing = append(top.Missing, console.MissingNode{Node: string(a.Node), Reason: a.Err.Error()})
			continue
		}
		top.Nodes++
		sizes.nodes = append(sizes.nodes, a.Node)
		top.RequestsPerSecond += a.Value.Rate
		top.SampleEvery = max(top.SampleEvery, a.Value.Stride)
		hot, large = append(hot, a.Value.Hot...), append(large, a.Value.Large...)
	}
	for _, n := range in.o.View().Nodes {
		listed := slices.ContainsFunc(top.Missing, func(m console.MissingNode) bool { return m.Node == string(n.ID) })
		if !n.Alive && !n.Left && !listed && !slices.Contains(sizes.nodes, n.ID) {
			top.Missing = append(top.Missing, console.MissingNode{Node: string(n.ID), Reason: "the node is down"})
		}
	}
	for _, h := range hotkeys.Hottest(hot, len(hot)) {
		if h.Samples >= minSamples && len(top.Hottest) < limit {
			top.Hottest = append(top.Hottest, console.HotKey{
				KeyName: console.NameKey(h.Key), Partition: int(c.partitionOf(h.Key)),
				ReadsPerSecond: h.Reads, WritesPerSecond: h.Writes, Samples: int(math.Round(h.Samples)),
				Share: min(1, (h.Reads+h.Writes)/top.RequestsPerSecond),
			})
		}
	}
	for _, l := range sizes.largest(ctx, hotkeys.Largest(large, len(large)), limit) {
		top.Largest = append(top.Largest, console.LargeKey{
			KeyName: console.NameKey(l.Key), Partition: int(c.partitionOf(l.Key)), Bytes: l.Bytes, Seen: l.Seen.UTC(),
		})
	}
	return top, nil
}

// sizeCheck compares sampled sizes with the replicas.
type sizeCheck struct {
	in      *Inspector
	cluster *Cluster
	nodes   []ring.NodeID // that have just answered; waiting for others would use up checkBudget
}

// largest checks the candidates, largest first, until no further one can be among the first limit.
func (s sizeCheck) largest(ctx context.Context, candidates []hotkeys.Large, limit int) []hotkeys.Large {
	var found []hotkeys.Large
	began := time.Now()
	for batch := range slices.Chunk(candidates, batchKeys) {
		if len(found) == limit && found[limit-1].Bytes >= batch[0].Bytes || time.Since(began) > checkBudget {
			break
		}
		found = hotkeys.Largest(append(found, s.check(ctx, batch)...), limit)
	}
	return found
}

// check returns the candidates that still have a value, with their current sizes. It tells all nodes about those that
// have changed, because a node does not see what clients do through the others. If no replica answers, a candidate
// stays as it is.
func (s sizeCheck) check(ctx context.Context, candidates []hotkeys.Large) (live []hotkeys.Large) {
	keys := make([][]byte, len(candidates))
	for i, candidate := range candidates {
		keys[i] = candidate.Key
	}
	var changed []hotkeys.Large
	for i, l := range s.in.locate(ctx, s.cluster, keys, s.nodes) {
		candidate := candidates[i]
		if newest := l.newest(); newest != nil {
			if candidate.Bytes = newest.Bytes; !l.isLive(newest, time.Now()) {
				candidate.Bytes = 0
			}
		}
		if candidate.Bytes != candidates[i].Bytes {
			changed = append(changed, candidate)
		}
		if candidate.Bytes > 0 {
			live = append(live, candidate)
		}
	}
	if len(changed) > 0 { // a node that misses this is corrected the next time
		query.AskEach[struct{}](ctx, s.in.o.Queries, s.nodes, topicCorrect,
			func(ring.NodeID) any { return correction{changed} })
	}
	return live
}

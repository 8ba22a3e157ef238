//go:build mutants

package fleet

import (
	"context"
	"strings"
	"testing"

	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/bucket/continuous"
	"kai/node/internal/bucket/tail"
	"kai/node/internal/lifecycle/drain"
)

func withoutLog(rule continuous.Rule) func(any) {
	return tune(func(o *continuous.Options) { o.Without = rule })
}

func withoutLoad(rule bootstrap.TailRule) func(any) {
	return tune(func(o *bootstrap.Origin) { o.Without = rule })
}

func withoutTail(rule tail.Rule) func(any) {
	return tune(func(o *bootstrap.Origin) {
		open := o.Open
		o.Open = func(ctx context.Context) (t *tail.Tail, err error) {
			if t, err = open(ctx); err == nil {
				t.Without = rule
			}
			return t, err
		}
	})
}

func TestHibernationFromTheLogNeedsEachRule(t *testing.T) {
	skipUnlessLarge(t)
	t.Parallel()
	const lost = "not linearizable"
	for name, m := range map[string]struct {
		tune           func(any)
		story, symptom string
	}{
		"a share is not awaited":     {withoutLog(continuous.RuleClosed), "a node that cannot upload", lost},
		"one replica is read":        {withoutLog(continuous.RuleMerge), "a replica that has missed writes", lost},
		"a journal's gap is ignored": {withoutLog(continuous.RuleGap), "journals with a gap", lost},
		"a log with a gap counts":    {withoutLog(continuous.RuleChain), "a damaged object", lost},
		"deletions are dropped":      {withoutLoad(bootstrap.RuleTailTombstones), "writes and deletions", lost},
		"the base's flush is inherited": {
			withoutLoad(bootstrap.RuleTailFlush), "delayed flush across two hibernations", lost,
		},
		"flushed values are loaded": {withoutTail(tail.RuleFlushed), "flush", lost},
		"ballots order generations": {withoutTail(tail.RuleGenerations), "generations without a snapshot", lost},
		"a flushed value keeps its ballot": {
			withoutTail(tail.RuleNewBallot), "flush of what the base and the tail both hold", lost,
		},
		"the shutdown delay comes first": {
			tune(func(o *drain.Options) { o.Without = drain.RuleNoDelay }), "shutdown delay", errNotResumable.Error(),
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			story := tailStories[m.story]
			plan := storyPlan(story.change)
			own := plan.Tune
			plan.Tune = func(options any) {
				if m.tune(options); own != nil {
					own(options)
				}
			}
			var r Result
			for range 5 { // a run does not replay exactly
				r = simulate(t, func() Result {
					return play(plan, func(f *fleet) error { return story.play(&episode{fleet: f}) })
				})
				if r.Err != nil && strings.Contains(r.Err.Error(), m.symptom) {
					return
				}
			}
			t.Errorf("the story does not show the fault: %v", r.Err)
		})
	}
}

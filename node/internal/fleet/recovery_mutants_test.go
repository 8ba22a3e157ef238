//go:build mutants

package fleet

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/bootstrap"
	"kai/node/internal/lifecycle/recovery"
)

func TestUnattendedRecoveryNeedsEachRule(t *testing.T) {
	skipUnlessLarge(t)
	expect := func(name string, story recoveryStory, symptom string, mutate func(any)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var r Result
			for range 3 { // a run does not replay exactly
				_, r = story.play(t, mutate)
				if t.Logf("%.100v", r.Err); r.Err != nil && strings.Contains(r.Err.Error(), symptom) {
					return
				}
			}
			t.Errorf("want %q, got: %v", symptom, r.Err)
		})
	}
	without := func(rule recovery.Rule) func(any) { return tune(func(o *recovery.Options) { o.Without = rule }) }
	var covered recovery.Rule
	for _, story := range recoveryStories {
		for _, rule := range story.rules {
			covered |= rule
			expect(fmt.Sprintf("%s, without rule %#x", story.name, rule), story, story.symptom, without(rule))
		}
	}
	if covered != recovery.RuleFounders<<1-1 {
		t.Errorf("only the rules %b have a story", covered)
	}
	for recovered, story := range map[uint32]recoveryStory{3: undoneFlush, 2: replacedFlush} {
		expect(story.name+", but is inherited", story, errFlushed.Error(), tune(func(o *bootstrap.Options) {
			o.Resumed = func(context.Context) (bool, error) { return o.Founding.Generation >= recovered, nil }
		}))
	}
	story := zombies
	story.deaf = true
	expect("the referee sees nodes that ignore the decision and the seal", story, "reaches the bucket, but",
		tune(func(o *archive.Options) { o.End = func(context.Context) error { return nil } }))
}

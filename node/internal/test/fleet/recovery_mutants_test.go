package fleet

import (
	"context"
	"slices"
	"testing"

	"kai/node/internal/bucket/archive"
	"kai/node/internal/bucket/load"
	"kai/node/internal/test/mutant"
)

// catch plays the story with a fault in the nodes' options or with edits, under the pinned schedule.
func (r recoveryStory) catch(t *testing.T, symptom string, fault func(options any), names ...string) {
	t.Helper()
	mutant.CatchSeed(t, symptom, func(seed uint64) error {
		if seed >= storySeeds {
			return mutant.ErrUnsuited
		}
		plan, result := r.run(t, seed, fault)
		save(t, plan, result)
		return result.Err
	}, names...)
}

// resumedFrom makes a generation and all later ones load as after a hibernation, which inherits a delayed flush.
func resumedFrom(generation uint32) func(any) {
	return tune(func(o *load.Options) {
		o.Resumed = func(context.Context) (bool, error) { return o.Founding.Generation >= generation, nil }
	})
}

func TestUnattendedRecoveryMutants(t *testing.T) {
	for _, story := range slices.Concat(recoveryStories, damageStories) {
		for _, name := range story.mutants {
			t.Run(name+" when "+story.name, func(t *testing.T) { story.catch(t, story.symptom, nil, name) })
		}
	}
	t.Run("an undone flush is inherited", func(t *testing.T) {
		undoneFlush.catch(t, errFlushed.Error(), resumedFrom(3))
	})
	t.Run("a replaced flush is inherited", func(t *testing.T) {
		replacedFlush.catch(t, errFlushed.Error(), resumedFrom(2))
	})
	t.Run("nodes ignore the decision and the seal", func(t *testing.T) {
		story := zombies
		story.deaf = true
		story.catch(t, "reaches the bucket, but",
			tune(func(o *archive.Options) { o.End = func(context.Context) error { return nil } }))
	})
}

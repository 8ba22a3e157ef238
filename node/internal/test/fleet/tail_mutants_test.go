package fleet

import "testing"

func TestHibernationFromTheLogMutants(t *testing.T) {
	for _, m := range []struct{ name, story, symptom string }{
		{"continuous.Closed", "a node that cannot upload", notLinearizable},
		{"continuous.Merge", "a replica that has missed writes", notLinearizable},
		{"continuous.Gap", "journals with a gap", notLinearizable},
		{"continuous.Chain", "a damaged object", notLinearizable},
		{"continuous.Takeover", "a prover that stalls", errNotResumable.Error()},
		{"continuous.FollowerChecks", "a lost pack and a late stop", "a node has called the writes safe"},
		{"load.TailTombstones", "writes and deletions", notLinearizable},
		{"load.TailFlush", "delayed flush across two hibernations", notLinearizable},
		{"tail.Flushed", "flush", notLinearizable},
		{"tail.Generations", "generations without a snapshot", notLinearizable},
		{"tail.NewBallot", "flush of what the base and the tail both hold", notLinearizable},
		{"drain.NoDelay", "shutdown delay", errNotResumable.Error()},
	} {
		story := tailStories[m.story]
		t.Run(m.name, func(t *testing.T) { catch(t, m.symptom, story.change, story.play, m.name) })
	}
}

func TestIdleStopMutant(t *testing.T) {
	catch(t, "does not serve after its stop has failed", idlePlan, bucketFailsDuringAnIdleStop, "member.IdleStopSaves")
}

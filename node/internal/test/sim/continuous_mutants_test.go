package sim

import (
	"testing"

	"kai/node/internal/test/mutant"
)

func TestContinuousBackupMutants(t *testing.T) {
	const lostWrite = "reported recovery point: "
	for _, m := range []struct{ name, mutant, scenario, symptom string }{
		{"states are uploaded without a write quorum", "continuous.Chosen", "crashes", "unchosen: "},
		{"one journal is enough", "continuous.Quorum", "crashes", lostWrite},
		{"gaps in journals are ignored", "continuous.Gap", "outages", "point in time: "},
		{"entries are released after a failed upload", "continuous.UploadFirst", "outages", lostWrite},
	} {
		catchTrial(t, m.name, m.symptom, logScenarios()[m.scenario].trial, m.mutant)
	}
	for _, m := range []struct{ name, mutant, script, symptom string }{
		{"watermarks need not be continuous", "continuous.Chain", "lost object", "the gap is not detected"},
		{"an older chosen state settles an entry", "continuous.Ballot", "late accept", lostWrite},
		{"members of another epoch count", "continuous.Epoch", "unnoticed move", lostWrite},
		{"tombstones are purged too early", "continuous.Tombstones", "purge in an outage", "after the outage: "},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return playLogScript(t, m.script) }, m.mutant)
		})
	}
}

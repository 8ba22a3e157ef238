package repair

import (
	"testing"

	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
)

// play runs a story in virtual time.
func play(t *testing.T, story func(*testing.T) error) (err error) {
	simtest.Run(t, 0, func(t *testing.T) { err = story(t) })
	return err
}

func mustPlay(t *testing.T, story func(*testing.T) error) {
	t.Helper()
	if err := play(t, story); err != nil {
		t.Error(err)
	}
}

func TestMutantsOfThePurgeSchedule(t *testing.T) {
	for _, m := range []struct {
		name, symptom string
		story         func(*testing.T) error
	}{
		{"schedule.Hurry", "are left", saturatedNode},
		{"schedule.TakeBack", "with a first: purged false", newFirstMember},
		{"schedule.Differs", "is not purged", differingReplicas},
		{"schedule.Lasting", "scans beside a first member", differingReplicas},
		{"schedule.WrittenBytes", "read 0 times", fewLargeValues},
		{"schedule.DueBytes", "daily", spreadExpiries},
		{"schedule.Unconfirmed", "purged false", unconfirmedValues},
		{"schedule.Full", "with a full disk true", fullMember},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return play(t, m.story) }, m.name)
		})
	}
}

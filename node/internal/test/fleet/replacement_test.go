package fleet

import (
	"testing"
	"time"
)

// loseReplacementInZoneOutage loses a zone, so that the replacement starts in a survivor's. That is lost too, before
// KAI_REPLACE_AFTER has passed. The survivors must still have every quorum.
func loseReplacementInZoneOutage(e *episode) error {
	first := e.all()
	e.setAll(first[0])
	first[2].lose()
	replacement := e.newMachine()
	replacement.zone = first[0].zone
	replacement.start(time.Second)
	e.sleep(40 * time.Second)
	replacement.lose()
	e.launch(1, time.Second)
	return nil
}

func TestLostReplacementInZoneOutage(t *testing.T) {
	tell(t, lateReplacement, loseReplacementInZoneOutage)
}

func TestLostReplacementMutant(t *testing.T) {
	catchForced(t, "gives up a live replica before its repair", lateReplacement, loseReplacementInZoneOutage,
		"placement.KeepSound")
}

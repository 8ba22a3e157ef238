package continuous

import (
	"testing"
	"time"

	"kai/backup"
)

var noon = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

func TestNoRoundRunsBeforeAJump(t *testing.T) {
	for name, c := range map[string]struct {
		clock, base time.Duration // ahead of the log's time
		waits       bool
	}{
		"ordinary skew":        {clock: 5 * time.Second, base: 5 * time.Second},
		"clocks were set back": {clock: -time.Hour, base: -time.Hour},
		"clocks are ahead":     {clock: time.Hour, waits: true},
		"the base is ahead":    {base: time.Hour, waits: true},
	} {
		l := New(Options{
			Skew: 10 * time.Second,
			Wall: func() time.Time { return noon }, Clock: func() time.Time { return noon.Add(c.clock) },
		})
		if waits := l.awaitsJump(noon.Add(c.base)); waits != c.waits {
			t.Errorf("%s: waits is %v", name, waits)
		}
	}
}

// The writers of release 0.3.0 mark no period.
func TestTheBucketsClockShowsALogThatIsAhead(t *testing.T) {
	at := func(minutes time.Duration) time.Time { return noon.Add(minutes * time.Minute) }
	var p Point
	p.noteAhead([]backup.LogObject{
		{Time: at(0), Stored: at(0)},
		{Time: at(1), Stored: at(900)}, // copied from another bucket
		{Time: at(490), Stored: at(10)},
		{Time: at(491), Stored: at(100)},
	})
	for minutes, want := range map[time.Duration]bool{5: false, 11: true, 490: true, 492: false} {
		p.Time = at(minutes)
		period, ambiguous := p.Ambiguous()
		if ambiguous != want || ambiguous && period != (backup.Period{From: at(10), To: at(491)}) {
			t.Errorf("after %d minutes: ambiguous is %v, for %v", minutes, ambiguous, period)
		}
	}
}

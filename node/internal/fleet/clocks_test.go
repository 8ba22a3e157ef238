package fleet

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/node/internal/bucket/continuous"
	"kai/node/internal/data/timekeeper"
	"kai/node/internal/member"
	"kai/node/ring"
)

// clockMutant undoes one rule about clocks. The story must then fail with the symptom.
type clockMutant struct {
	name    string
	tune    func(options any)
	symptom string
}

func changing[T any](change func(*T)) func(any) {
	return func(options any) {
		if o, ok := options.(*T); ok {
			change(o)
		}
	}
}

var (
	// ownClock has each node believe its own clock.
	ownClock = changing(func(o *timekeeper.Options) {
		o.Witnesses = func() ([]ring.NodeID, bool) { return nil, true }
	})
	// oneTime lets the cluster time follow the clocks back.
	oneTime = changing(func(o *member.Clocks) { o.Cluster = o.Now })
)

// idleStory has so many partitions that some see no write while the clocks are wrong.
const idleStory = "all are ahead, with idle partitions"

var clockStories = []struct {
	name    string
	fault   clockFault
	mutants []clockMutant
}{
	{"one is ahead", clockFault{by: 8 * time.Hour, lasts: 90 * time.Second, thenRestart: true},
		[]clockMutant{{"own clock", ownClock, "is ready with a wrong clock"}}},
	{"one starts ahead", clockFault{by: 8 * time.Hour, lasts: 90 * time.Second, restart: true}, nil},
	{"one starts behind", clockFault{by: -2 * time.Hour, lasts: 90 * time.Second, restart: true}, nil},
	{"all are briefly ahead", clockFault{all: true, by: 8 * time.Hour, lasts: 4 * time.Second}, []clockMutant{
		{"no delay", changing(func(o *timekeeper.Options) { o.Delay = 1 }), "are ambiguous"},
	}},
	{"all are ahead", clockFault{all: true, by: 8 * time.Hour, lasts: 90 * time.Second, thenRestart: true}, nil},
	{idleStory, clockFault{all: true, by: 8 * time.Hour, lasts: 90 * time.Second},
		[]clockMutant{{"one time", oneTime, "a minute after the clocks were corrected"}}},
	{"all start ahead", clockFault{all: true, by: 8 * time.Hour, lasts: 90 * time.Second, restart: true}, nil},
	{"all are behind", clockFault{all: true, by: -8 * time.Hour, lasts: 90 * time.Second}, []clockMutant{
		{"no doubt", changing(func(o *continuous.Options) { o.Skew = 24 * time.Hour }), "has returned"},
	}},
	{"all are behind until they restart",
		clockFault{all: true, by: -8 * time.Hour, lasts: 90 * time.Second, thenRestart: true}, nil},
	{"all start behind", clockFault{all: true, by: -8 * time.Hour, lasts: 90 * time.Second, restart: true}, nil},
}

// Each story ends with the loss of all machines, which must lose no write.
func TestWrongClocks(t *testing.T) {
	for _, s := range clockStories {
		partitions := func(p *Plan) {
			if s.name == idleStory {
				p.Partitions = 64
			}
		}
		story := func(e *episode) error {
			if err := e.surviveClocks(s.fault); err != nil {
				return err
			}
			e.loseAllWhenIdle()
			return e.recover()
		}
		t.Run(s.name, func(t *testing.T) { tell(t, partitions, story) })
		for _, m := range s.mutants {
			t.Run(s.name+", "+m.name, func(t *testing.T) {
				t.Parallel()
				plan := storyPlan(partitions)
				plan.Tune = m.tune
				run := func(f *fleet) error { return story(&episode{fleet: f}) }
				r := simulate(t, func() Result { return play(plan, run) })
				if !strings.Contains(fmt.Sprint(r.Err), m.symptom) {
					t.Errorf("want a failure with %q, got: %v", m.symptom, r.Err)
				}
			})
		}
	}
}

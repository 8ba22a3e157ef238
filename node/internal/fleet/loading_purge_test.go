package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/node/internal/data/cluster"
	"kai/node/internal/mutant"
	"kai/node/replica"
)

// In these stories one founder has loaded nothing when the others are ready to purge. Its pin on the initial snapshot
// would prevent that, so the stories delete it, as if the node had failed to renew it for an hour.

func TestPurgingWhileOneNodeLoads(t *testing.T) {
	skipUnlessLarge(t)
	for name, s := range map[string]struct {
		tell func(e *episode, late *machine, load func()) error
		rule mutant.Rule
	}{
		"it is a member":        {purgeBesideUnloadedMember, mutant.OriginPurge},
		"it leaves and returns": {purgeDuringAbsence, mutant.OriginClear},
	} {
		story := loadingStory{tell: func(e *episode, loadOthers func()) error {
			e.paused.Store(true) // no later write hides a key that returns
			late := e.all()[0]
			load := during(&late.outages.slowLoad)
			loadOthers()
			return s.tell(e, late, load)
		}}
		run := func(t *testing.T, off mutant.Rule) (Plan, Result) {
			plan := story.plan(func(options any) {
				if o, ok := options.(*replica.Options); ok {
					o.Off = off
				}
			})
			frequentSnapshots(&plan)
			return plan, simulate(t, func() Result { return play(plan, story.play) })
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if plan, r := run(t, 0); r.Err != nil {
				report(t, plan, r)
			}
		})
		if !mutant.Enabled {
			continue
		}
		t.Run(name+" without its rule", func(t *testing.T) {
			t.Parallel()
			if plan, r := run(t, s.rule); !strings.Contains(fmt.Sprint(r.Err), "not linearizable") {
				t.Error("the fault was not found")
				report(t, plan, r)
			}
		})
	}
}

// deleteAndAllowPurge deletes keys through m, and keeps the bucket free of pins until the tombstones may be purged.
func (e *episode) deleteAndAllowPurge(m *machine) error {
	err := e.through(m, changeHalf)
	for began := e.now(); e.now()-began < 8*time.Minute && e.sleep(10*time.Second); {
		for _, key := range e.bucket.Keys("pins/founder-") {
			err = errors.Join(err, e.refereeBucket.bucket.Delete(e.ctx, key))
		}
	}
	return err
}

func purgeBesideUnloadedMember(e *episode, late *machine, load func()) error {
	defer load()
	return errors.Join(e.deleteAndAllowPurge(e.all()[1]), e.through(late, getAll))
}

func purgeDuringAbsence(e *episode, late *machine, load func()) error {
	p := late.running()
	holds := func(want int) error {
		return e.await(fmt.Sprintf("%s holds %d partitions", late, want), func() string {
			if held := cluster.Held(p.Data().Table, p.id); held != want {
				return fmt.Sprintf("it holds %d", held)
			}
			return ""
		})
	}
	err := errors.Join(p.Drain.SetDrain(true, true), holds(0), e.deleteAndAllowPurge(e.all()[1]))
	err = errors.Join(err, p.Drain.SetDrain(false, false))
	e.sleep(time.Minute) // it clears the partitions that return
	load()
	err = errors.Join(err, holds(e.Partitions))
	e.sleep(time.Minute)
	return errors.Join(err, e.through(late, getAll))
}

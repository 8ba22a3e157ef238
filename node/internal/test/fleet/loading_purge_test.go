package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/cluster"
)

// In these stories one founder has loaded nothing when the others are ready to purge. Its pin on the initial snapshot
// would prevent that, so the stories delete it, as if the node had failed to renew it.

type purgeStory struct {
	name, mutant string
	tell         func(e *episode, late *machine, load func()) error
}

var purgeStories = []purgeStory{
	{"it is a member", "origin.OriginPurge", purgeBesideUnloadedMember},
	{"it leaves and returns", "origin.OriginClear", purgeDuringAbsence},
}

func (purgeStory) plan(p *Plan) {
	quickLoads(p)
	frequentSnapshots(p)
}

func (s purgeStory) play(e *episode) error {
	return loadingStory{tell: func(e *episode, loadOthers func()) error {
		e.paused.Store(true) // no later write hides a key that returns
		late := e.all()[0]
		load := during(&late.outages.slowLoad)
		loadOthers()
		return s.tell(e, late, load)
	}}.play(e)
}

func TestPurgingWhileOneNodeLoads(t *testing.T) {
	skipUnlessLarge(t)
	for _, s := range purgeStories {
		t.Run(s.name, func(t *testing.T) { tell(t, s.plan, s.play) })
	}
}

func TestPurgingMutants(t *testing.T) {
	for _, s := range purgeStories {
		t.Run(s.mutant, func(t *testing.T) { catch(t, notLinearizable, s.plan, s.play, s.mutant) })
	}
}

// deleteAndAllowPurge deletes keys through m, and keeps the bucket free of pins until the tombstones may be purged.
func (e *episode) deleteAndAllowPurge(m *machine) error {
	err := e.through(m, changeHalf)
	for began := e.now(); e.now()-began < 8*time.Minute && e.sleep(time.Second); {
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

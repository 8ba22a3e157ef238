package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/console"
	"kai/node/internal/host/config"
	"kai/node/internal/test/fleet/simbucket"
)

var (
	errSettledWithoutBackups = errors.New("a rollout may continue onto a bucket that takes no backups")
	errJoinedWithoutBackups  = errors.New("a new node with a mistyped bucket does not fail its launch")
)

// settlesWith waits until m gives that reason, which is empty if the cluster has settled.
func (e *episode) settlesWith(m *machine, reason string) error {
	err := e.awaitReady(m)
	for began := e.now(); err == nil && e.sleep(time.Second); {
		switch s := m.running().Lifecycle.Settled(e.ctx); {
		case s.Reason == reason:
			return nil
		case s.Settled:
			return errSettledWithoutBackups
		case e.now()-began > patience:
			return fmt.Errorf("%s does not settle: %+v", m, s)
		}
	}
	return err
}

// refreshOntoANewBucket tries a bucket that fails, corrects the URL, and then moves to an empty bucket on purpose.
func refreshOntoANewBucket() (func(*Plan), func(*episode) error) {
	suffix := ""
	plan := func(p *Plan) {
		wakePlan(3)(p)
		p.Tune = tune(func(c *config.Config) { c.BackupURL += suffix })
	}
	return plan, func(e *episode) error {
		suffix = "-mistyped"
		mistyped := e.launch(1, 0)[0]
		during(&mistyped.outages.down)
		e.sleep(time.Minute)
		if s := mistyped.running().Lifecycle.Settled(e.ctx); s.Reason != console.UnsettledCannotJoin {
			return fmt.Errorf("%w: %+v", errJoinedWithoutBackups, s)
		}
		suffix = ""
		corrected := e.launch(1, 0)[0]
		grant := during(&corrected.outages.down) // as with wrong credentials
		err := e.settlesWith(corrected, console.UnsettledBucket)
		grant()
		if err := errors.Join(err, e.settlesWith(corrected, "")); err != nil {
			return err
		}
		began := e.now()
		mistyped.terminate(e.ample())
		if took := e.now() - began; took > 20*time.Second {
			return fmt.Errorf("a node that has not joined takes %s to stop", took)
		}
		e.all()[0].terminate(e.ample())

		suffix = "-new"
		moved := e.launch(1, 0)[0]
		moved.findInstead(new(simbucket.Bucket))
		defer moved.terminate(e.ample())
		repair := during(&moved.outages.down) // its permissions arrive late
		e.sleep(time.Minute)
		repair()
		if err := e.settlesWith(moved, console.UnsettledBucket); err != nil {
			return err
		}
		err = e.operator().Client(at(moved.ip, adminPort)).Register(e.ctx, clusterName)
		return errors.Join(err, e.settlesWith(moved, ""))
	}
}

func TestRefreshOntoANewBucket(t *testing.T) {
	plan, story := refreshOntoANewBucket()
	tell(t, plan, story)
}

func TestNewBucketMutant(t *testing.T) {
	plan, story := refreshOntoANewBucket()
	catchForced(t, errSettledWithoutBackups.Error(), plan, story, "member.BucketChange")
}

func TestMistypedBucketMutant(t *testing.T) {
	plan, story := refreshOntoANewBucket()
	catchForced(t, errJoinedWithoutBackups.Error(), plan, story, "member.MistypedBucket")
}

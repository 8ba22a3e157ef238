package fleet

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/test/fleet/history"
)

// These scenarios of the sweep run nodes. Their history shows a lost write or deletion.

// sweptKeys is the number of keys that a scenario writes.
const sweptKeys = 12

// ledger is an episode whose only client is the story, which therefore knows every value.
type ledger struct {
	*episode
	values    map[string]string
	rounds    int
	snapshots int
}

// playQuietly plays a story on a small cluster.
func playQuietly(t *testing.T, change func(*Plan), story func(*ledger) error) error {
	plan := storyPlan(change)
	plan.Size = int(setting(t, "SIZE", 1))
	plan.Replicas, plan.Partitions, plan.Quiet = plan.Size, 2, true
	r := simulate(t, plan, func(f *fleet) error {
		return story(&ledger{episode: &episode{fleet: f}, values: map[string]string{}})
	})
	save(t, plan, r)
	return r.Err
}

// write sets a third of the keys and deletes one. Successive calls choose others.
func (l *ledger) write() error {
	c := l.newClient(l.random.fork())
	defer c.disconnect()
	c.connect(l.all()[0])
	l.rounds++
	for i, key := range keyNames(0, sweptKeys) {
		op := history.Op{Kind: history.Set, Key: key, Value: fmt.Sprint("v", l.serial.Add(1))}
		switch {
		case i == l.rounds && l.rounds > 1:
			op = history.Op{Kind: history.Deleted, Key: key}
			delete(l.values, key)
		case i%3 == l.rounds%3 || l.rounds == 1:
			l.values[key] = op.Value
		default:
			continue
		}
		if !c.write(op) {
			return fmt.Errorf("%s was not written", key)
		}
	}
	return nil
}

func (l *ledger) operator() backupctl.Controller {
	return backupctl.Controller{
		Bucket: l.openBucket(l.ctx, new(bucketFaults)), Timeout: 30 * time.Second, Admin: at(l.all()[0].ip, adminPort),
		Client: adminClients(l.clientHost),
	}
}

// snapshot writes, and takes a snapshot.
func (l *ledger) snapshot() error {
	if err := l.write(); err != nil {
		return err
	}
	l.snapshots++
	o := backupctl.CreateOptions{Name: fmt.Sprint("s", l.snapshots), URL: "s3://fleet", Wait: 5 * time.Minute}
	_, err := l.operator().Create(l.ctx, o)
	return err
}

// logged writes, and waits until the log has that.
func (l *ledger) logged() error {
	if err := l.write(); err != nil {
		return err
	}
	written := l.now()
	return l.await("the log has every write", func() string {
		if l.recoveryPoint() <= written {
			return "the recovery point is older"
		}
		return ""
	})
}

// hibernateFromLog writes, and kills the stopping nodes as soon as the cluster is resumable.
func (l *ledger) hibernateFromLog() error {
	defer during(&l.outages.noParts)()
	if err := l.write(); err != nil {
		return err
	}
	name, err := l.stopWithin(10 * time.Second)
	if err == nil && !backup.IsTail(name) {
		err = fmt.Errorf("the cluster has hibernated with %s", name)
	}
	return err
}

func (l *ledger) state() map[string]string { return maps.Clone(l.values) }

// inOrder runs steps until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// nodeScenario fills a snapshot and the log, and then tells a story. That calls arm where the faults may begin.
func nodeScenario(
	name string, stride int, change func(*Plan), story func(l *ledger, in *injector, arm func() error) error,
) scenario {
	return scenario{name: name, varies: true, stride: stride, run: func(t *testing.T, in *injector) error {
		return playQuietly(t, change, func(l *ledger) error {
			defer l.disarm()
			arm := func() error {
				l.outages.chosen.Store(new(in.choose))
				return nil
			}
			return inOrder(l.snapshot, l.logged, func() error { return story(l, in, arm) })
		})
	}}
}

func (l *ledger) disarm() { l.outages.chosen.Store(nil) }

func nodeScenarios() []scenario {
	return []scenario{
		nodeScenario("hibernation", 23, nil, sweepHibernation),
		nodeScenario("resume", 23, nil, func(l *ledger, _ *injector, arm func() error) error {
			return inOrder(l.hibernateFromLog, arm, l.replaceAll)
		}),
		nodeScenario("resume while serving", 23, slowLoads, func(l *ledger, _ *injector, arm func() error) error {
			return inOrder(l.hibernateFromLog, arm, l.replaceAll, l.awaitHealthy)
		}),
		nodeScenario("resume on old disks", 23, nil, func(l *ledger, _ *injector, arm func() error) error {
			return inOrder(l.hibernateFromLog, arm, l.restartAll)
		}),
		nodeScenario("seal", 23, nil, sweepSeal),
		nodeScenario("unattended recovery", 47, func(p *Plan) { p.AutoRecover = 90 * time.Second }, sweepRecovery),
	}
}

func (l *ledger) restartAll() error {
	for _, m := range l.all() {
		m.restart(0)
	}
	return l.awaitReady(l.all()...)
}

func sweepHibernation(l *ledger, _ *injector, arm func() error) error {
	if err := inOrder(l.write, arm); err != nil {
		return err
	}
	l.together(l.all(), 0, func(m *machine) { m.shutDown(l.ample()) })()
	l.disarm()
	if l.hibernatedWith() == "" { // a fault is much shorter than KAI_DRAIN_TIMEOUT
		return errNotResumable
	}
	return l.replaceAll()
}

func sweepSeal(l *ledger, in *injector, arm func() error) error {
	operator := l.operator()
	seal := func() error {
		_, err := operator.Seal(l.ctx, backupctl.SealOptions{Confirm: clusterName, Wait: 5 * time.Minute})
		return unlessEnded(err)
	}
	return inOrder(l.write, arm, func() error { return in.twice(seal, l.disarm) }, func() error {
		l.disarm()
		return l.replaceAll()
	})
}

// unlessEnded drops the error of a command that finds the seal whose reply its first run has missed.
func unlessEnded(err error) error {
	if err != nil && strings.Contains(err.Error(), "has already ended, with snapshot") {
		return nil
	}
	return err
}

func sweepRecovery(l *ledger, _ *injector, arm func() error) error {
	l.together(l.all(), 0, (*machine).lose)()
	if err := arm(); err != nil {
		return err
	}
	l.launch(l.size, time.Second)
	err := l.awaitAutoRecovery(0)
	l.disarm() // a resume follows
	return errors.Join(err, l.awaitReady(l.all()...))
}

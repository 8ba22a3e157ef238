package fleet

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/backup"
	"kai/node/internal/bucket/generation"
	"kai/node/internal/cli/backupctl"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/test/fleet/history"
)

// In these stories the next generation needs six machines, two in each zone, although KAI_BOOTSTRAP_EXPECT is three.

var (
	errTooFewFounders = errors.New("the cluster has started on too few nodes")
	errNodesUnused    = errors.New("the cluster has not started on all nodes")
)

// grownGroup returns the arguments of tell. end ends the first generation, whose data then exceeds a disk. The new
// machines start one at a time.
func grownGroup(autoRecover time.Duration, end func(*episode) error) (func(*Plan), func(*episode) error) {
	var room atomic.Int64
	room.Store(math.MaxInt64)
	plan := func(p *Plan) {
		p.Quiet, p.Partitions, p.BackupInterval, p.AutoRecover = true, 32, time.Minute, autoRecover
		p.Tune = func(options any) {
			switch o := options.(type) {
			case *generation.Registry:
				o.Room = room.Load
			case *membership.Options:
				o.VNodes = 256 // spreads the first partitions evenly enough under every seed
			}
		}
	}
	return plan, func(e *episode) error {
		if err := e.fillSnapshot(); err != nil {
			return err
		}
		m, err := backup.Open(e.ctx, e.refereeBucket.bucket, e.all()[0].running().Data().Archiver.NewestName())
		if err != nil {
			return err
		}
		var bytes int64
		for _, entry := range m.Entries {
			bytes += entry.Bytes
		}
		room.Store(bytes * 85 / 100)
		if err := end(e); err != nil {
			return err
		}
		return e.growOneByOne()
	}
}

func (e *episode) growOneByOne() error {
	e.launch(3-len(e.all()), time.Second)
	for missing := 3; missing > 0; missing-- {
		e.sleep(40 * time.Second) // longer than the wait for nodes that would only add room
		for _, m := range e.all() {
			if m.running().opened() {
				return errTooFewFounders
			}
			if !strings.Contains(m.reasons(), fmt.Sprintf("start at least %d more", missing)) {
				return fmt.Errorf("%d nodes are missing, but %s says: %s", missing, m, m.reasons())
			}
		}
		e.launch(1, 0)
	}
	e.sleep(20 * time.Second)
	if founding, _ := e.newest(); len(founding.Nodes) != 6 {
		return fmt.Errorf("%w: %s", errNodesUnused, unready(e.all()))
	}
	return nil
}

func endByHibernation(e *episode) error {
	e.together(e.all(), 0, func(m *machine) { m.terminate(e.ample()) })()
	return nil
}

func endBySeal(e *episode) error {
	point := e.recoveryPoint()
	e.together(e.all(), 0, (*machine).lose)()
	_, err := e.operator().SealLost(e.ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName})
	e.history.AddRecovery(history.Recovery{Point: point, At: e.now()})
	return err
}

func endByRecovery(e *episode) error {
	e.together(e.all()[1:], 0, (*machine).lose)()
	e.launch(2, time.Second)
	return e.awaitAutoRecovery(0)
}

func TestGrownGroupResumes(t *testing.T) {
	for _, s := range []struct {
		name        string
		autoRecover time.Duration
		end         func(*episode) error
	}{{"hibernation", 0, endByHibernation}, {"seal", 0, endBySeal}, {"recovery", 90 * time.Second, endByRecovery}} {
		t.Run(s.name, func(t *testing.T) {
			plan, story := grownGroup(s.autoRecover, s.end)
			tell(t, plan, story)
		})
	}
}

func TestGrownGroupMutants(t *testing.T) {
	for name, symptom := range map[string]string{
		"membership.Room": errTooFewFounders.Error(), "membership.AllNodes": errNodesUnused.Error(),
	} {
		t.Run(name, func(t *testing.T) {
			plan, story := grownGroup(0, endByHibernation)
			catchForced(t, symptom, plan, story, name)
		})
	}
}

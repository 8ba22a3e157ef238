package fleet

import (
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/cli/backupctl"
	"kai/node/internal/cluster/membership"
	"kai/node/internal/test/fleet/simbucket"
)

// In these stories nodes cannot read the seal of their generation.

// serveNothing fails if one of the machines answers a read or a write within a minute.
func (e *episode) serveNothing(machines []*machine) error {
	for began := e.now(); e.now()-began < time.Minute && e.sleep(time.Second); {
		for _, m := range machines {
			for _, command := range []string{"ms witness 1\r\nx", "mg witness"} {
				c := e.newClient(e.random.fork())
				c.connect(m)
				reply, _ := c.ask(command) // an error is the right answer
				c.disconnect()
				if reply == "HD" || reply == "EN" {
					return errServedAfterSeal
				}
			}
		}
	}
	return nil
}

// powerOffAll returns the machines, whose writes are all in the bucket.
func (e *episode) powerOffAll() []*machine {
	e.writeToTheLog()
	for _, m := range e.all() {
		m.powerOff()
	}
	return e.all()
}

func (e *episode) sealLost() error {
	_, err := e.operator().SealLost(e.ctx, backupctl.SealLostOptions{Cluster: clusterName, Confirm: clusterName})
	return err
}

// sealAndLaunch starts the next generation beside the machines that exist.
func (e *episode) sealAndLaunch() error {
	return errors.Join(e.sealLost(), e.awaitReady(e.launch(e.size, time.Second)...))
}

// restartCutOff restarts the machines where they reach neither the others nor the bucket, and then removes them.
// Each of the steps is tried on them in between.
func (e *episode) restartCutOff(old []*machine, steps ...func(*machine)) error {
	defer e.split(old)()
	for _, m := range old {
		defer m.destroy()
		m.otherBucket.Store(nil)
		during(&m.outages.down)
		m.losePower()()
	}
	err := e.serveNothing(old)
	for _, step := range steps {
		e.together(old, 0, step)()
		err = errors.Join(err, e.serveNothing(old))
	}
	return err
}

func hearFromAPeer(e *episode) error {
	old := e.powerOffAll()
	if err := e.sealAndLaunch(); err != nil {
		return err
	}
	for _, m := range old {
		during(&m.outages.down)
		m.start(0)
	}
	if err := e.serveNothing(old); err != nil {
		return err
	}
	return e.restartCutOff(old, func(m *machine) { // not even an operator's word outweighs what the node has heard
		m.running().Admin.ServeWithoutBucket()
	})
}

// hearWhileServing gives the old nodes a copy of the bucket that will never have the seal.
func hearWhileServing(e *episode) error {
	e.writeToTheLog()
	old, outdated := e.all(), e.bucket.Clone()
	for _, m := range old {
		m.findInstead(outdated)
	}
	if err := e.sealAndLaunch(); err != nil {
		return err
	}
	e.sleep(noticeWithin)
	if err := e.serveNothing(old); err != nil {
		return err
	}
	old[0].shutDown(e.ample())
	if !old[0].keepsDisk.Load() {
		return errors.New("a node has given up its disk without a seal in its bucket")
	}
	old[0].restart(time.Second)
	return e.restartCutOff(old)
}

// The operator follows the advice of nodes that a rehearsal on a copy of their bucket has stopped.
func TestRegisterOverrulesARehearsal(t *testing.T) {
	gossip := make(chan *membership.Options, 64) // of each process
	plan := func(p *Plan) {
		wakePlan(3)(p)
		p.Tune = tune(func(o *membership.Options) { gossip <- o })
	}
	tell(t, plan, func(e *episode) error {
		e.writeToTheLog()
		own, _ := e.newest()
		meet := func() {
			for len(gossip) > 0 {
				(<-gossip).Hear(json.RawMessage(`{"number":2,"cluster":"copy","follows":"` + own.ClusterID + `"}`))
			}
			e.sleep(5 * time.Second)
		}
		meet()
		err := e.serveNothing(e.all())
		for _, m := range e.all() {
			err = errors.Join(err, e.operator().Client(at(m.ip, adminPort)).Register(e.ctx, clusterName))
			e.sleep(30 * time.Second)
			meet()
		}
		return errors.Join(err, e.awaitReady(e.all()...))
	})
}

// returnOutOfSight starts the old machines where only the bucket can tell them of the next generation.
func (e *episode) returnOutOfSight(old []*machine) error {
	defer e.split(old)()
	for _, m := range old {
		m.start(0)
	}
	if err := e.serveNothing(old); err != nil {
		return err
	}
	if e.operator().Client(at(old[0].ip, adminPort)).Register(e.ctx, clusterName) == nil {
		return errors.New("the old generation was registered again")
	}
	return e.restartCutOff(old)
}

func hearFromTheBucket(expired string) func(*episode) error {
	return func(e *episode) error {
		old := e.powerOffAll()
		return errors.Join(e.sealAndLaunch(), e.expire(expired), e.returnOutOfSight(old))
	}
}

// sealedUnderALowerNumber loses all records, so that the old disks have a higher number than their successor.
func sealedUnderALowerNumber(e *episode) error {
	err := errors.Join(e.nextGeneration(), e.nextGeneration())
	old := e.powerOffAll()
	defer e.renumber()
	return errors.Join(err, e.expire(""), e.sealAndLaunch(), e.returnOutOfSight(old))
}

func TestLaterGenerationStopsANode(t *testing.T) {
	t.Run("peer", func(t *testing.T) { tell(t, wakePlan(3), hearFromAPeer) })
	t.Run("peer, while serving", func(t *testing.T) { tell(t, wakePlan(3), hearWhileServing) })
	t.Run("bucket without the records", func(t *testing.T) { tell(t, wakePlan(3), hearFromTheBucket("00000001/")) })
	t.Run("bucket without the seal", func(t *testing.T) { tell(t, wakePlan(3), hearFromTheBucket("00000001/SEALED")) })
	t.Run("lower number", func(t *testing.T) { tell(t, wakePlan(3), sealedUnderALowerNumber) })
}

func unattended(p *Plan) {
	wakePlan(3)(p)
	p.AutoRecover = 90 * time.Second
}

func returnAfterAnUnattendedRecovery(e *episode) error {
	old := e.powerOffAll()
	fresh := e.launch(e.size, time.Second)
	return errors.Join(e.awaitAutoRecovery(0), e.awaitReady(fresh...), e.restartCutOff(old))
}

// returnToASurvivor restarts one node beside another that has kept running, cut off from everything else.
func returnToASurvivor(e *episode) error {
	e.writeToTheLog()
	old := e.all()
	for _, m := range old {
		defer m.destroy()
		during(&m.outages.down)
	}
	old[1].powerOff()
	old[2].powerOff()
	fresh := e.launch(e.size, time.Second)
	defer e.split(old)()
	err := errors.Join(e.awaitAutoRecovery(0), e.awaitReady(fresh...))
	old[1].start(0)
	return errors.Join(err, e.serveNothing(old[:2]))
}

func TestTimeoutIsNoPermission(t *testing.T) {
	t.Run("all return", func(t *testing.T) { tell(t, unattended, returnAfterAnUnattendedRecovery) })
	t.Run("one has kept running", func(t *testing.T) { tell(t, unattended, returnToASurvivor) })
}

// restartEach is a rolling restart that writes through each node.
func (e *episode) restartEach() error {
	for _, m := range e.all() {
		m.shutDown(e.ample())
		m.restart(0)
		if err := e.settlesWith(m, ""); err != nil {
			return err
		}
		if _, err := e.firstRequest(m, setFirstKey); err != nil {
			return err
		}
	}
	return nil
}

func TestRollingRestartDuringAnOutageOfTheBucket(t *testing.T) {
	roll := func(e *episode) error {
		defer during(&e.outages.down)()
		return e.restartEach()
	}
	t.Run("default", func(t *testing.T) { tell(t, wakePlan(3), roll) })
	t.Run("unattended recovery", func(t *testing.T) { tell(t, unattended, roll) })
}

// Another cluster of the same name has a higher generation in a bucket of its own.
func TestStrangerDoesNotEndACluster(t *testing.T) {
	var gossip atomic.Pointer[membership.Options]
	plan := func(p *Plan) {
		wakePlan(1)(p)
		p.Tune = tune(gossip.Store)
	}
	tell(t, plan, func(e *episode) error {
		m := e.all()[0]
		meet := func(id string) {
			gossip.Load().Hear(json.RawMessage(`{"number":7,"follows":"other","cluster":"` + id + `"}`))
			e.sleep(10 * time.Second)
		}
		before := m.running()
		meet("first")
		heal := during(&e.outages.down)
		meet("first")
		if _, err := e.firstRequest(m, setFirstKey); err != nil || m.running() != before {
			return fmt.Errorf("a stranger that the bucket has ruled out has stopped the node: %v", err)
		}
		meet("second")
		err := e.serveNothing(e.all())
		heal()
		return errors.Join(err, e.awaitReady(m))
	})
}

func TestNodeServesAgainAfterAWrongURL(t *testing.T) {
	tell(t, wakePlan(1), func(e *episode) error {
		m := e.powerOffAll()[0]
		mount := m.findInstead(new(simbucket.Bucket))
		err := m.otherBucket.Load().WriteAll(e.ctx, "clusters/"+clusterName+"/00000007/FOUNDED", []byte("x"), nil)
		m.start(0)
		err = errors.Join(err, e.serveNothing(e.all()))
		m.powerOff()
		mount()
		m.start(0)
		return errors.Join(err, e.awaitReady(m))
	})
}

func TestLaterGenerationMutants(t *testing.T) {
	for _, m := range []struct {
		name  string
		plan  func(*Plan)
		story func(*episode) error
	}{
		{"member.HearPeers", wakePlan(3), hearFromAPeer},
		{"generation.RememberLater", wakePlan(3), hearFromAPeer},
		{"member.Halt", wakePlan(3), hearWhileServing},
		{"generation.HearBucket", wakePlan(3), hearFromTheBucket("00000001/")},
		{"member.TimeoutPermits", unattended, returnAfterAnUnattendedRecovery},
		{"drain.AnyPeerVouches", unattended, returnToASurvivor},
	} {
		t.Run(m.name, func(t *testing.T) { catchForced(t, errServedAfterSeal.Error(), m.plan, m.story, m.name) })
	}
}

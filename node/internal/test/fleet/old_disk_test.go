package fleet

import (
	"errors"
	"testing"
	"time"
)

var errOldDiskRuns = errors.New("a node runs on a disk that was rolled back")

// persistentDisks is how the Helm chart runs nodes.
func persistentDisks(p *Plan) { p.Hibernate, p.DrainTimeout, p.ReplaceAfter = false, 0, time.Hour }

// copyDisk takes a snapshot of a stopped machine's disk, which putBack restores.
func (m *machine) copyDisk() (putBack func()) {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	log, table, identity, starts := d.log, d.table, d.identity, d.starts
	d.log, d.table = log.Crash(nil), table.Crash(nil)
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.log, d.table, d.identity, d.starts = log.Crash(nil), table.Crash(nil), identity, starts
	}
}

// rollBack leaves m stopped, with its disk as it was one start ago. undo puts the current disk back.
func (e *episode) rollBack(m *machine) (undo func(), err error) {
	m.shutDown(e.ample())
	older := m.copyDisk()
	m.restart(0)
	err = e.awaitReady(m)
	e.setAll(m)
	m.shutDown(e.ample())
	current := m.copyDisk()
	older()
	m.rolledBack.Store(true)
	return func() {
		current()
		m.rolledBack.Store(false)
	}, err
}

func (e *episode) awaitRejection(m *machine) error {
	select {
	case <-m.boot.Load().exited:
		return nil
	case <-time.After(time.Minute):
		return errOldDiskRuns
	}
}

// oldDiskBeforeItsPeers starts an old disk while all peers are off. After its rejection, it gets the current disk.
func oldDiskBeforeItsPeers(e *episode) error {
	m, peers := e.all()[0], e.all()[1:]
	undo, err := e.rollBack(m)
	if err != nil {
		return err
	}
	e.together(peers, 0, (*machine).powerOff)()
	m.restart(0)
	e.sleep(2 * time.Minute)
	e.together(peers, 0, func(peer *machine) { peer.restart(0) })()
	if err := e.awaitRejection(m); err != nil {
		return err
	}
	undo()
	m.restart(0)
	return nil
}

// rejectedDiskWithoutItsPeers starts a rejected disk again while all peers are off. It then gets an empty disk.
func rejectedDiskWithoutItsPeers(e *episode) error {
	m, peers := e.all()[0], e.all()[1:]
	_, err := e.rollBack(m)
	m.restart(0)
	if err := errors.Join(err, e.awaitRejection(m)); err != nil {
		return err
	}
	e.together(peers, 0, (*machine).powerOff)()
	m.restart(0)
	if err := e.awaitRejection(m); err != nil {
		return err
	}
	m.disk.empty()
	m.rolledBack.Store(false)
	e.together(e.all(), 0, func(m *machine) { m.restart(0) })()
	return nil
}

// oldDiskCutOff restarts an old disk and lets it wait, while it cannot reach its peers. After its rejection, it gets
// the current disk.
func oldDiskCutOff(e *episode) error {
	m, peers := e.all()[0], e.all()[1:]
	undo, err := e.rollBack(m)
	if err != nil {
		return err
	}
	e.together(peers, 0, (*machine).powerOff)()
	for range 3 {
		m.restart(0)
		e.sleep(10 * time.Second)
		m.powerOff()
	}
	m.restart(0)
	e.sleep(time.Hour + time.Minute)
	e.together(peers, 0, func(peer *machine) { peer.restart(0) })()
	if err := e.awaitRejection(m); err != nil {
		return err
	}
	undo()
	m.restart(0)
	return nil
}

// oldDiskOfARepeatedCount rolls a disk back to a start that no peer saw, and whose count the next start has repeated.
func oldDiskOfARepeatedCount(e *episode) error {
	m, peers := e.all()[0], e.all()[1:]
	e.together(e.all(), 0, (*machine).powerOff)()
	m.restart(0)
	e.sleep(10 * time.Second)
	m.powerOff()
	e.together(peers, 0, func(peer *machine) { peer.restart(0) })()
	undo, err := e.rollBack(m)
	m.restart(0)
	if err := errors.Join(err, e.awaitRejection(m)); err != nil {
		return err
	}
	undo()
	m.restart(0)
	return nil
}

// admittedWithoutKnowing restarts a sound disk that has not recorded that peers have admitted its last start.
func admittedWithoutKnowing(e *episode) error {
	m := e.all()[0]
	restart := func() error {
		m.ready.Store(false) // the last health check was of the previous process
		m.restart(0)
		return e.awaitReady(m)
	}
	for range 3 {
		m.powerOff()
		if err := restart(); err != nil {
			return err
		}
		m.powerOff()
		m.disk.mu.Lock()
		m.disk.identity.Series = uint32(m.disk.identity.Process >> 32)
		m.disk.mu.Unlock()
		if err := restart(); err != nil {
			return err
		}
	}
	return nil
}

func quickReplacement(p *Plan) { p.Hibernate, p.DrainTimeout = false, 0 }

func TestOldDiskIsRejectedByRestartedPeers(t *testing.T) {
	tell(t, persistentDisks, oldDiskBeforeItsPeers)
}

func TestOldDiskStaysRejected(t *testing.T) { tell(t, quickReplacement, rejectedDiskWithoutItsPeers) }

func TestRestartsAndWaitingAdmitNoOldDisk(t *testing.T) { tell(t, persistentDisks, oldDiskCutOff) }

func TestRepeatedCountAdmitsNoOldDisk(t *testing.T) {
	tell(t, persistentDisks, oldDiskOfARepeatedCount)
}

func TestSoundDiskPassesItsOwnEarlierStart(t *testing.T) {
	tell(t, persistentDisks, admittedWithoutKnowing)
}

func TestMutantsOfOldDisks(t *testing.T) {
	symptom := errOldDiskRuns.Error()
	catchForced(t, symptom, persistentDisks, oldDiskBeforeItsPeers, "membership.StoreStarts")
	catchForced(t, symptom, persistentDisks, oldDiskBeforeItsPeers, "membership.LateRejection")
	catchForced(t, symptom, quickReplacement, rejectedDiskWithoutItsPeers, "membership.StoreRejection")
	catchForced(t, symptom, persistentDisks, oldDiskCutOff, "membership.CountEachStart")
	catchForced(t, symptom, persistentDisks, oldDiskCutOff, "membership.CountEachHour")
	catchForced(t, symptom, persistentDisks, oldDiskOfARepeatedCount, "membership.LeaveSeries")
	catchForced(t, "failed on a sound disk", persistentDisks, admittedWithoutKnowing, "membership.OwnSeries")
}

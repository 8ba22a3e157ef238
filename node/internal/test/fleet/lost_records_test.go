package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/damage"
	"kai/node/internal/storage/store"
)

// loseRows removes about a third of the records from the machine's table, as a failed compaction would.
func (m *machine) loseRows() error {
	m.disk.mu.Lock()
	table := m.disk.table
	m.disk.mu.Unlock()
	var rows []store.Row
	err := table.Scan([]byte("r"), []byte("s"), func(key, _ []byte) error {
		if ring.Hash(key)%3 == 0 {
			rows = append(rows, store.Row{Key: key, Delete: true})
		}
		return nil
	})
	m.disk.forgetful.Store(true)
	return errors.Join(err, table.Apply(rows))
}

// restartWithLoss stops a node, damages its table, and waits until its first scans have found that.
func (e *episode) restartWithLoss(m *machine) error {
	m.shutDown(e.ample())
	err := m.loseRows()
	m.restart(0)
	e.sleep(10 * time.Second)
	return err
}

func quietAndPatient(p *Plan) { p.Quiet, p.Hibernate, p.ReplaceAfter = true, false, 10*time.Minute }

// readAll reads every key through a machine, one at a time, and returns how many reads have failed.
func (e *episode) readAll(m *machine) (failed int) {
	c := e.newClient(e.random.fork())
	defer c.disconnect()
	for _, key := range keyNames(0, allKeys) {
		if c.connect(m); c.get(key) != nil {
			failed++
		}
	}
	return failed
}

// loseRecordsThatOneOtherHolds leaves a damaged replica and one that has missed the writes as the only quorum.
func loseRecordsThatOneOtherHolds(e *episode) error {
	m := e.all()
	wake := m[2].losePower()
	e.sleep(5 * time.Second)
	e.setAll(m[0])
	back := m[0].losePower()
	if err := e.restartWithLoss(m[1]); err != nil {
		return err
	}
	wake()
	e.sleep(time.Minute)
	if e.readAll(m[2]) == 0 {
		return errors.New("no read has failed")
	}
	back()
	if err := e.awaitHealthy(); err != nil {
		return err
	}
	defer m[0].losePower()()
	if e.sleep(5 * time.Second); e.readAll(m[1]) > 0 {
		return errors.New("the damaged replica has not been repaired")
	}
	return nil
}

func TestLostRecordsAreRepaired(t *testing.T) { tell(t, quietAndPatient, loseRecordsThatOneOtherHolds) }

// Each disk in turn loses records while clients write and partitions move.
func TestLostRecordsUnderLoad(t *testing.T) {
	tell(t, func(p *Plan) { p.Pace, p.BackupInterval = 100*time.Millisecond, time.Minute }, func(e *episode) error {
		for _, m := range e.all() {
			e.setAll(m)
			if err := e.awaitHealthy(); err != nil {
				return err
			}
			e.size++
			e.launch(1, 12*time.Second)
			if err := errors.Join(e.restartWithLoss(m), e.awaitHealthy()); err != nil {
				return err
			}
		}
		return nil
	})
}

// loseTheOnlyCopy has a single node lose records after its first scans, so that a snapshot is the first to meet that.
func loseTheOnlyCopy(e *episode) error {
	m := e.all()[0]
	e.setAll(m)
	e.sleep(30 * time.Second)
	m.powerOff() // the next start brings the records into the table
	m.restart(0)
	e.sleep(30 * time.Second)
	if err := m.loseRows(); err != nil {
		return err
	}
	e.sleep(2 * e.BackupInterval)
	if e.readAll(m) == 0 {
		return errors.New("no read has failed")
	}
	for _, d := range m.running().Data().Repairer.Damaged() {
		if d.Kind != damage.Lost || !d.NoReplica() {
			return fmt.Errorf("the node reports %+v", d)
		}
	}
	operator := e.operator()
	operator.Admin = at(m.ip, adminPort)
	return e.recoverPartitions(operator)
}

func singleNode(p *Plan) { p.Quiet, p.Size, p.Replicas, p.BackupInterval = true, 1, 1, 5*time.Minute }

func TestRecoverRestoresTheOnlyCopy(t *testing.T) { tell(t, singleNode, loseTheOnlyCopy) }

func TestLostRecordsMutants(t *testing.T) {
	t.Run("store.Tally with peers", func(t *testing.T) {
		catch(t, notLinearizable, quietAndPatient, loseRecordsThatOneOtherHolds, "store.Tally")
	})
	t.Run("store.Tally alone", func(t *testing.T) {
		catch(t, notLinearizable, singleNode, loseTheOnlyCopy, "store.Tally")
	})
}

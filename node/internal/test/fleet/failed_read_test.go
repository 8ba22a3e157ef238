package fleet

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"kai/node/internal/frontend/readguard"
)

// In these stories a page takes a failed read for a miss, connects anew as libmemcached does, and stores its key.

const replaced = "has replaced the value"

func restartsInPlace(p *Plan) { p.Quiet, p.Hibernate, p.DrainTimeout = true, false, 0 }

// connected runs commands on a new connection to m.
func (e *episode) connected(m *machine, commands func(*client) error) error {
	_, err := e.firstRequest(m, commands)
	return err
}

// failRead returns the error with which m refuses a read of the first key.
func (e *episode) failRead(m *machine) (reply string, _ error) {
	err := e.connected(m, getFirstKey)
	if !errors.Is(err, errRefused) {
		return "", fmt.Errorf("the read was to fail, but has ended with %v", err)
	}
	return err.Error(), nil
}

// refusesBlindSet requires that m keeps the first key, although it can write.
func (e *episode) refusesBlindSet(m *machine) error {
	if e.connected(m, setFirstKey) == nil {
		return fmt.Errorf("a set through %s after a failed read %s", m, replaced)
	}
	return e.connected(m, func(c *client) error {
		if !c.set(keyName(1), 0) {
			return fmt.Errorf("%s refuses a key whose read has not failed", m)
		}
		return nil
	})
}

// readFailsWhilePeersRestart has the set wait at the port of a node that was down during the read.
func readFailsWhilePeersRestart(e *episode) error {
	all := e.all()
	e.setAll(all[0])
	e.together(all[1:], 0, func(m *machine) { m.shutDown(e.ample()) })()
	reply, err := e.failRead(all[0])
	if err != nil {
		return err
	}
	if !strings.Contains(reply, "SERVER_ERROR unavailable") {
		return fmt.Errorf("the other nodes have stopped, but the read gets %q", reply)
	}
	all[1].restart(0)
	if err := e.refusesBlindSet(all[1]); err != nil {
		return err
	}
	// Only the second node knows of the failure from here on, and it is not its own.
	all[0].shutDown(e.ample())
	all[2].restart(0)
	if err := e.refusesBlindSet(all[2]); err != nil {
		return err
	}
	all[0].restart(0)
	update := func(c *client) error { return errors.Join(getFirstKey(c), setFirstKey(c)) }
	if err := e.connected(all[0], update); err != nil {
		return fmt.Errorf("a client that has read the key: %w", err)
	}
	if err := e.refusesBlindSet(all[0]); err != nil {
		return err
	}
	e.sleep(readguard.Window)
	return errors.Join(e.connected(all[1], setFirstKey), e.awaitReady(all...))
}

// readFailsOnOneNode lets a node lose two of four peers, so that the other two hear of its failed reads.
func readFailsOnOneNode(e *episode) error {
	all := e.all()
	e.setAll(all[0])
	e.setAll(all[1]) // its first set catches up
	for _, m := range all[3:] {
		defer e.network.Cut(all[0].ip, m.ip)()
	}
	e.sleep(3 * time.Second)
	for _, key := range keyNames(0, allKeys) {
		if e.connected(all[0], func(c *client) error { return c.get(key) }) == nil {
			continue
		}
		return e.connected(all[1], func(c *client) error {
			if c.set(key, 0) {
				return errors.New("a set through another node " + replaced)
			}
			return nil
		})
	}
	return errors.New("no read has failed")
}

func fiveRestartInPlace(p *Plan) {
	restartsInPlace(p)
	p.Size, p.Partitions = 5, 32
}

// readFailsOnACutOffNode requires the reply after which libmemcached stays with the node.
func readFailsOnACutOffNode(e *episode) error {
	all := e.all()
	e.setAll(all[0])
	heal := e.split(all[:1])
	defer heal()
	e.sleep(3 * time.Second)
	reply, err := e.failRead(all[0])
	if err == nil && !strings.Contains(reply, "CLIENT_ERROR") && e.connected(all[1], setFirstKey) == nil {
		err = errors.New("a set on a new connection " + replaced)
	}
	return err
}

func TestSetAfterAFailedRead(t *testing.T) {
	t.Run("peers restart", func(t *testing.T) { tell(t, restartsInPlace, readFailsWhilePeersRestart) })
	t.Run("one node", func(t *testing.T) { tell(t, fiveRestartInPlace, readFailsOnOneNode) })
	t.Run("cut off", func(t *testing.T) { tell(t, restartsInPlace, readFailsOnACutOffNode) })
}

func TestOutageWithoutAReadProtectsNothing(t *testing.T) {
	tell(t, restartsInPlace, func(e *episode) error {
		all := e.all()
		e.setAll(all[0])
		e.together(all[1:], 0, func(m *machine) { m.shutDown(e.ample()) })()
		if e.connected(all[0], setFirstKey) == nil {
			return errors.New("a set has succeeded without a quorum")
		}
		all[1].restart(0)
		all[2].restart(0)
		return errors.Join(e.connected(all[1], setFirstKey), e.awaitReady(all...), e.connected(all[0], setFirstKey))
	})
}

func TestFailedReadMutants(t *testing.T) {
	for _, c := range []struct {
		mutant string
		plan   func(*Plan)
		story  func(*episode) error
	}{
		{"memcache.OnlyCreates", restartsInPlace, readFailsWhilePeersRestart},
		{"readguard.CatchUp", restartsInPlace, readFailsWhilePeersRestart},
		{"readguard.OwnReader", restartsInPlace, readFailsWhilePeersRestart},
		{"readguard.Announce", fiveRestartInPlace, readFailsOnOneNode},
		{"readguard.CutOff", restartsInPlace, readFailsOnACutOffNode},
	} {
		t.Run(c.mutant, func(t *testing.T) { catchForced(t, replaced, c.plan, c.story, c.mutant) })
	}
}

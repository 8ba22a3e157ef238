package fleet

import "testing"

// The power fails again before a process has opened the disk. Two processes must never share it.
func TestPowerCutsBeforeTheDiskIsOpen(t *testing.T) {
	tell(t, persistentDisks, func(e *episode) error {
		m := e.all()[0]
		for range 20 {
			m.powerOff()
			m.restart(0)
		}
		m.ready.Store(false)
		return e.awaitReady(m)
	})
}

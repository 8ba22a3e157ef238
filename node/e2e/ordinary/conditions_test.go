//go:build linux

package ordinary

import "time"

// condition is what happens to a site while its clients work.
type condition struct {
	name        string
	impose      func(*site) error
	only        []string // the habits in the mix; nil means all
	crowded     bool     // the crowd joins them
	fromRelease bool     // the nodes start with the release's binary
	revisited   bool     // the habits for the rule for failed reads join the mix
}

func (c condition) String() string { return c.name }

var conditions = []condition{
	{name: "idle", impose: idle, revisited: true},
	{name: "burst", impose: saturate, crowded: true, only: []string{"page", "buffered", "script"}},
	{name: "saturated", impose: saturate, crowded: true},
	{name: "stall", impose: stall},
	{name: "outage", impose: outage, revisited: true},
	{name: "restart", impose: func(s *site) error { return s.restart(s.Nodes[0]) }},
	{name: "upgrade", impose: func(s *site) error { return s.restart(s.Nodes...) }, fromRelease: true},
}

func idle(*site) error {
	time.Sleep(3 * time.Second)
	return nil
}

// stall pauses the first node three times, each time for less than the default timeout of any library.
func stall(s *site) error {
	for range 3 {
		s.Nodes[0].Pause()
		time.Sleep(3 * brief)
		s.Nodes[0].Resume()
		time.Sleep(2 * brief)
	}
	return nil
}

// outage pauses all servers but the first for longer than a request may take, and less than libmemcached waits. The
// clients then get time to show whether they have recovered.
func outage(s *site) error {
	paused := s.Nodes[min(1, len(s.Nodes)-1):]
	for _, n := range paused {
		n.Pause()
	}
	time.Sleep(3 * time.Second)
	for _, n := range paused {
		n.Resume()
	}
	time.Sleep(3 * time.Second)
	return nil
}

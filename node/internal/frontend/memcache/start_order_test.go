package memcache

import (
	"testing"
	"testing/synctest"
	"time"
)

// Clients that have left keep their turns while the earlier ones make progress. A connected one does not wait so long.
func TestLongQueueOfClientsThatHaveLeft(t *testing.T) {
	for name, c := range map[string]struct {
		limit  uint64
		each   time.Duration
		served bool
	}{
		"has left":          {4, maxFirstTurns / 2, true},
		"behind a hung one": {4, 2 * maxFirstTurns, false},
		"is connected":      {allConnections, maxFirstTurns / 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var o startOrder
				served := make(chan bool, 1)
				earlier := make([]conn, 3)
				for i := range earlier {
					earlier[i].startup.number = uint64(i + 1)
					o.enter(&earlier[i])
				}
				go func() { served <- o.awaitEarlier(&conn{owner: &listening{ctx: t.Context()}}, c.limit) }()
				for i := range earlier {
					time.Sleep(c.each)
					o.leave(&earlier[i])
				}
				if got := <-served; got != c.served {
					t.Errorf("the earlier clients were awaited: %t", got)
				}
			})
		})
	}
}

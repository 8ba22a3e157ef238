package membership

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowIsGossiped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		defer w.close()
		nodes := three(w, nil)
		for _, slow := range []bool{true, false} {
			nodes[2].SetSlow(slow)
			for _, observer := range nodes {
				w.eventually(5*time.Second, "the flag arrives", func() bool {
					info, known := observer.View().Find(nodeID(3))
					return known && info.Slow == slow && !info.Hung
				})
			}
		}
	})
}

package sim

import (
	"fmt"
	"testing"
	"time"
)

// loseTheReplacement crashes a member, and then its replacement while the member may still return. The nodes that never
// stopped must serve every key, and a second replacement must restore the replicas.
func loseTheReplacement(founders int) story {
	return func(seed uint64) error {
		const replaceAfter = 15 * time.Second
		dead, first, second := founders-1, founders, founders+1
		r := newRollout(seed, founders, func(c *Config) { c.ReplaceAfter, c.Partitions = replaceAfter, 32 })
		defer r.end()
		r.crash(dead)
		time.Sleep(time.Second)
		r.join(first)
		time.Sleep(replaceAfter / 2)
		r.crash(first)
		if err := r.serves(0); err != nil {
			return err
		}
		r.join(second)
		if err := r.ready(second, replaceAfter+settleWithin); err != nil {
			return err
		}
		if held := r.held(dead) + r.held(first); held > 0 {
			return fmt.Errorf("the crashed nodes still hold %d replicas", held)
		}
		r.crash(0)
		return r.serves(second)
	}
}

func replacements() tales {
	return tales{
		"three nodes": {loseTheReplacement(3), "placement.KeepSound", "gives up a live replica before its repair"},
		"five nodes":  {loseTheReplacement(5), "placement.RepairsFirst", "before those of a member that is down"},
	}
}

func TestLostReplacement(t *testing.T) { replacements().check(t, checkCostly) }

func TestLostReplacementMutants(t *testing.T) { replacements().catchForced(t) }

//go:build linux

package ordinary

import (
	"errors"
	"fmt"
	"math"
	"time"

	"kai/node/internal/test/cgroup"
)

// A fixed quota would leave a fast machine's node at ease, and make every build fail on a slow one. The quota is
// therefore adjusted between rounds until the release serves the crowd slowly, but within its timeouts. In any one
// round, all systems have the same quota.
const (
	saturatedFor = 5 * time.Second
	// crowdArrival is the time over which the crowd's workers become busy.
	crowdArrival = 2 * time.Second
	// targetPages is how many of the crowd's pages the release should serve in a round. It asks for over 3,000.
	targetPages = 550
	// calibrationRounds come first, and only adjust the quota.
	calibrationRounds = 2

	// Quotas are processor time in each 100 ms. The kernel refuses less than minQuota.
	firstQuota = 5 * time.Millisecond
	minQuota   = time.Millisecond
)

// nextQuota corrects only half of the error, because a node's fixed costs make its pages grow faster than its quota.
func nextQuota(quota time.Duration, pages int) time.Duration {
	factor := min(2, math.Sqrt(targetPages/float64(pages)))
	return max(minQuota, time.Duration(float64(quota)*factor))
}

// saturate limits the first node to the site's quota.
func saturate(s *site) error {
	pid, running := s.Nodes[0].Running()
	if !running {
		return errors.New("the first node has exited")
	}
	group, err := cgroup.LimitCPUTime(fmt.Sprint("kai-ordinary-", pid), s.quota)
	if err != nil {
		return fmt.Errorf("cannot limit processor time, which needs root and the cpu cgroup: %w", err)
	}
	err = group.Add(pid)
	if err == nil {
		time.Sleep(saturatedFor)
	}
	return errors.Join(err, group.Remove())
}

package kube

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// brokenAfter is how long a pod must have been unready to count as broken. A container that crashes once runs again
// sooner, with its old revision. Replacing it out of turn could spread a faulty new revision to a second replica.
const brokenAfter = time.Minute

// nodeContainer is the name of the node's container in the chart.
const nodeContainer = "kai"

// IdleFunc reports whether the node at an IP address confirms that it does no work: it does not vote, serve or load.
// It returns false if the node does not answer.
type IdleFunc func(ctx context.Context, ip string) bool

// isBroken reports whether an unready pod has long been of no use to its cluster, so that stopping it costs no quorum.
// Readiness alone cannot show that: a node that loads, catches up or is slow is unready, but may vote.
func (p pod) isBroken(ctx context.Context, idle IdleFunc) bool {
	if time.Since(p.unreadySince()) < brokenAfter {
		return false
	}
	return !p.mayRun() || idle(ctx, p.Status.PodIP)
}

func (p pod) unreadySince() time.Time {
	for _, c := range p.Status.Conditions {
		if c.Type == "Ready" && !c.LastTransitionTime.IsZero() {
			return c.LastTransitionTime
		}
	}
	return p.Metadata.CreationTimestamp // no machine has taken the pod
}

// mayRun reports whether the node's process may exist. Sidecars do not count, but if no container has the node's name,
// any of them may be the node.
func (p pod) mayRun() bool {
	for _, c := range p.Status.ContainerStatuses {
		if c.Name == nodeContainer {
			return c.State.Running != nil
		}
	}
	return len(p.Status.ContainerStatuses) > 0
}

// replaceBroken stops a broken pod, and describes the situation.
//
// The disruption budget refuses the eviction if other pods are unready too, or if there are none, so the pod is then
// deleted. A budget with unhealthyPodEvictionPolicy AlwaysAllow would not refuse, but it would also let the drain of a
// machine stop unready pods that a quorum depends on.
func (c *Client) replaceBroken(ctx context.Context, p pod) (situation string, err error) {
	name := p.Metadata.Name
	switch err := c.evict(ctx, p); {
	case codeOf(err) == http.StatusTooManyRequests:
		// A refusal does not end the rollout: an eviction may yet succeed.
		if err := c.delete(ctx, p); err != nil {
			return fmt.Sprintf("retrying: cannot delete the broken pod %s: %v", name, err), nil
		}
	case err != nil:
		return "", fmt.Errorf("cannot evict %s: %w", name, err)
	}
	return fmt.Sprintf("replacing the broken pod %s (%s)", name, p.whyUnready()), nil
}

package main

import (
	"fmt"
	"strings"

	"kai/node/console"
)

// clusterVersion states the cluster version and what keeps it from rising.
func (p printer) clusterVersion(v console.ClusterVersion) string {
	parts := []string{fmt.Sprint(v.Current)}
	if v.Current < v.Supported {
		parts[0] += fmt.Sprintf(" (this node supports %d)", v.Supported)
	}
	if len(v.HeldBy) > 0 {
		parts = append(parts, "held by KAI_HOLD_CLUSTER_VERSION on "+p.someNodes(v.HeldBy))
	}
	if len(v.WaitingFor) > 0 {
		parts = append(parts, "waiting for the upgrade or return of "+p.someNodes(v.WaitingFor))
	}
	return strings.Join(parts, "; ")
}

func (p printer) someNodes(ids []string) string {
	const shown = 3
	if len(ids) > shown {
		return fmt.Sprintf("%s and %d more", join(ids[:shown], p.label), len(ids)-shown)
	}
	return join(ids, p.label)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"kai/node/console"
	"kai/node/internal/cli/kube"
)

// setVariable names the StatefulSet in the chart's Job.
const setVariable = "STATEFULSET_NAME"

// currentReplicas asks Kubernetes for the number of pods, which unlike DNS includes Pending ones. known is false
// outside the chart's Job, and if the StatefulSet does not exist.
func (a app) currentReplicas(ctx context.Context) (replicas int, known bool, err error) {
	if a.environ[setVariable] == "" {
		return 0, false, nil
	}
	client, err := kube.InPod(a.environ, kube.AccountDir)
	if err != nil {
		return 0, false, err
	}
	return client.Replicas(ctx, a.environ[setVariable])
}

// checkAbsentPods fails if a node holds partitions, is not at any of these admin addresses, and may belong to a surplus
// pod. Such a pod cannot be drained, and would take its replicas with it.
func (a app) checkAbsentPods(ctx context.Context, addrs []string, replicas uint) error {
	present := map[string]bool{}
	var holders []console.Node
	problem := errors.New("no running pod has joined a cluster")
	for _, addr := range addrs {
		client, err := a.client(&ask{admin: addr}, false)
		if err != nil {
			return err
		}
		status, err := within(ctx, scaleInTimeout, client.Status)
		if err != nil {
			problem = err
			continue
		}
		present[status.NodeID] = true
		for _, n := range status.Nodes {
			if n.Partitions > 0 {
				holders = append(holders, n)
			}
		}
	}
	if len(holders) == 0 {
		return failed{exitFailure, fmt.Errorf("do not scale in yet: cannot tell which pods hold data: %w", problem)}
	}
	for _, n := range holders {
		// A node that was down before the answering one started has no name, and so counts as surplus.
		if ordinal, err := podOrdinal(n.Name); !present[n.ID] && (err != nil || ordinal >= replicas) {
			return failed{exitFailure, fmt.Errorf("do not scale in yet: node %s holds %s, but its pod is Pending or "+
				"does not answer: start it, or wait until other nodes replace it after KAI_REPLACE_AFTER",
				label(n.ID, n.Name), number(n.Partitions, "partition", "partitions"))}
		}
	}
	return nil
}

// podOrdinal returns the number that ends the name of a StatefulSet's pod.
func podOrdinal(name string) (uint, error) {
	ordinal, err := strconv.ParseUint(name[strings.LastIndex(name, "-")+1:], 10, 31)
	return uint(ordinal), err
}

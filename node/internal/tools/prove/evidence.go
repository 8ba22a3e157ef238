//go:build unix

package main

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// A group removes an instance whether or not its node has left in order, and keeps going whether or not anybody is
// warned. So the proof also reads the nodes' logs, the volumes and the alarms.

// These are messages of the nodes.
const (
	released           = "the cluster can do without this node's disk"
	hookCompleted      = "lifecycle hook completed"
	servesWhileLoading = "serving while the snapshot loads"
)

// These are alarms of the module, without the prefix of their names.
const fewAlarm, degradedAlarm = "few", "degraded"

// witness is what the cloud has recorded.
type witness interface {
	// hasLogged reports whether the node of an instance has logged a message.
	hasLogged(ctx context.Context, instance, message string) (bool, error)
	// retainedVolumes returns the data volumes that have outlived their instances.
	retainedVolumes(ctx context.Context) ([]string, error)
	// firing returns the alarms that are firing, and raised those that have begun to since a time.
	firing(ctx context.Context) ([]string, error)
	raised(ctx context.Context, since time.Time) ([]string, error)
	// await polls until pending returns nil.
	await(ctx context.Context, limit time.Duration, pending func() error) error
}

// awaitMessage waits until the log of one of the instances has a message.
func (p *proof) awaitMessage(ctx context.Context, message string, instances ...string) error {
	return p.await(ctx, 3*time.Minute, func() error {
		for _, id := range instances {
			if found, err := p.hasLogged(ctx, id, message); found || err != nil {
				return err
			}
		}
		return fmt.Errorf("the log of %v lacks %q", instances, message)
	})
}

// checkDepartures requires that terminated instances were released, completed their hooks, and left no volume.
func (p *proof) checkDepartures(ctx context.Context, instances []string) error {
	for _, id := range instances {
		if err := p.awaitMessage(ctx, released, id); err != nil {
			return fmt.Errorf("an instance was terminated although its disk may have been needed: %w", err)
		}
		if err := p.awaitMessage(ctx, hookCompleted, id); err != nil {
			return fmt.Errorf("a termination hook has timed out: %w", err)
		}
	}
	return p.await(ctx, 5*time.Minute, func() error {
		volumes, err := p.retainedVolumes(ctx)
		if err == nil && len(volumes) > 0 {
			return fmt.Errorf("the volumes of released nodes are not deleted: %v", volumes)
		}
		return err
	})
}

func (p *proof) awaitAlarm(ctx context.Context, name string) error {
	return p.await(ctx, 25*time.Minute, func() error {
		firing, err := p.firing(ctx)
		if err == nil && !slices.Contains(firing, name) {
			return fmt.Errorf("the alarm %s has not fired", name)
		}
		return err
	})
}

// checkQuiet requires that only the allowed alarms have fired since a time, and waits until those have ended.
func (p *proof) checkQuiet(ctx context.Context, since time.Time, allowed []string) error {
	raised, err := p.raised(ctx, since)
	if err != nil {
		return err
	}
	if at := slices.IndexFunc(raised, func(name string) bool { return !slices.Contains(allowed, name) }); at >= 0 {
		return fmt.Errorf("the alarm %s has fired without a fault", raised[at])
	}
	return p.await(ctx, 20*time.Minute, func() error {
		firing, err := p.firing(ctx)
		if err == nil && len(firing) > 0 {
			return fmt.Errorf("alarms are still firing: %v", firing)
		}
		return err
	})
}

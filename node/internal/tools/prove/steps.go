//go:build unix

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

const (
	groupSize = 3

	// maxPause is the longest time without an acknowledged write in a step that should keep the cluster serving.
	maxPause = time.Minute
)

// cluster is an autoscaling group of nodes, with a client that keeps a ledger.
type cluster interface {
	scale(ctx context.Context, count int) error
	replace(ctx context.Context, instance string) error
	refresh(ctx context.Context) error
	// awaitNodes returns the instances once there are exactly count, all in service and none of them old.
	awaitNodes(ctx context.Context, count int, old ...string) ([]string, error)
	shell(ctx context.Context, instance, script string) (string, error)
	// ledger sends an action to the ledger, and returns its answer.
	ledger(ctx context.Context, action string) (string, error)
	witness
}

// result is a row of the report.
type result struct {
	step string
	took time.Duration
	audit
}

type proof struct {
	cluster
	nodes []string
}

// prove runs the steps until one fails, and audits the ledger after each.
func prove(ctx context.Context, c cluster, show *progress) ([]result, error) {
	p := &proof{cluster: c}
	steps := []struct {
		name    string
		run     func(context.Context) error
		serving bool
		alarms  []string // that may fire
	}{
		{"start three nodes", func(ctx context.Context) error { return p.settle(ctx) }, false, []string{fewAlarm}},
		{"replace a node", p.replaceOne, true, []string{fewAlarm}},
		{"refresh all nodes", p.replaceAll, true, nil},
		{"scale to zero and back", p.toZeroAndBack, false, []string{fewAlarm}},
		{"delete and restore", p.deleteAndRestore, false, nil},
		{"raise an alarm", p.stopANode, true, []string{fewAlarm, "unready", degradedAlarm}},
	}
	var results []result
	for i, step := range steps {
		show.say("Step %d of %d: %s", i+1, len(steps), step.name)
		began := time.Now()
		if err := step.run(ctx); err != nil {
			return results, fmt.Errorf("%s: %w", step.name, err)
		}
		a, err := p.audit(ctx)
		if err != nil {
			return results, fmt.Errorf("%s: %w", step.name, err)
		}
		results = append(results, result{step.name, time.Since(began), a})
		if a.Lost > 0 {
			return results, fmt.Errorf("%s: keys that LOST an acknowledged write: %d; %s", step.name, a.Lost, a.Example)
		}
		if step.serving && a.Pause > maxPause {
			return results, fmt.Errorf("%s: no write was acknowledged for %v", step.name, a.Pause.Round(time.Second))
		}
		if err := p.checkQuiet(ctx, began, step.alarms); err != nil {
			return results, fmt.Errorf("%s: %w", step.name, err)
		}
		show.say("  %d writes acknowledged, none lost", a.Acknowledged)
	}
	return results, nil
}

func (p *proof) audit(ctx context.Context) (audit, error) {
	var a audit
	answer, err := p.ledger(ctx, "audit")
	if err != nil {
		return a, err
	}
	if json.Unmarshal([]byte(answer), &a) != nil || a.Acknowledged == 0 {
		return a, fmt.Errorf("the ledger could not be audited: %q", strings.TrimSpace(answer))
	}
	return a, nil
}

func (p *proof) kai(ctx context.Context, args string) error {
	_, err := p.shell(ctx, p.nodes[0], "docker exec kai /kai "+args)
	return err
}

// settle waits until the old instances have left in order, and the group may take another node away.
func (p *proof) settle(ctx context.Context, old ...string) error {
	nodes, err := p.awaitNodes(ctx, groupSize, old...)
	if err != nil {
		return err
	}
	p.nodes = nodes
	if err := p.kai(ctx, "settled --wait 10m"); err != nil {
		return err
	}
	return p.checkDepartures(ctx, old)
}

func (p *proof) replaceOne(ctx context.Context) error {
	if err := p.replace(ctx, p.nodes[0]); err != nil {
		return err
	}
	return p.settle(ctx, p.nodes[0])
}

func (p *proof) replaceAll(ctx context.Context) error {
	if err := p.refresh(ctx); err != nil {
		return err
	}
	return p.settle(ctx, p.nodes...)
}

// toZeroAndBack first stores enough data that the new nodes serve while they load it.
func (p *proof) toZeroAndBack(ctx context.Context) error {
	if answer, err := p.ledger(ctx, "fill"); err != nil || answer != "" {
		return cmp.Or(err, fmt.Errorf("the client cannot store its data: %s", strings.TrimSpace(answer)))
	}
	if err := p.kai(ctx, "backup create --wait 10m"); err != nil {
		return err
	}
	if err := p.scale(ctx, 0); err != nil {
		return err
	}
	if _, err := p.awaitNodes(ctx, 0); err != nil {
		return err
	}
	if err := p.scale(ctx, groupSize); err != nil {
		return err
	}
	if err := p.settle(ctx, p.nodes...); err != nil {
		return err
	}
	if err := p.awaitMessage(ctx, servesWhileLoading, p.nodes...); err != nil {
		return fmt.Errorf("the cluster has not served while it loaded: %w", err)
	}
	return nil
}

// stopANode causes a fault that the group does not see, and ends it once the alarm has fired.
func (p *proof) stopANode(ctx context.Context) error {
	if _, err := p.shell(ctx, p.nodes[1], "systemctl stop kai"); err != nil {
		return err
	}
	if err := p.awaitAlarm(ctx, degradedAlarm); err != nil {
		return err
	}
	if _, err := p.shell(ctx, p.nodes[1], "systemctl start kai"); err != nil {
		return err
	}
	return p.settle(ctx)
}

// deleteAndRestore undoes an operator's mistake. On the way it shows that the ledger notices a loss.
func (p *proof) deleteAndRestore(ctx context.Context) error {
	if _, err := p.ledger(ctx, "pause"); err != nil {
		return err
	}
	for _, args := range []string{"backup create --name proof --wait 10m", "delete --yes --prefix " + keyPrefix} {
		if err := p.kai(ctx, args); err != nil {
			return err
		}
	}
	a, err := p.audit(ctx)
	if err != nil {
		return err
	}
	if a.Lost == 0 || a.Found > 0 {
		return fmt.Errorf("all keys were deleted, but the ledger misses %d and finds %d", a.Lost, a.Found)
	}
	if err := p.kai(ctx, "backup restore proof --missing"); err != nil {
		return err
	}
	_, err = p.ledger(ctx, "resume")
	return err
}

func table(results []result) string {
	if len(results) == 0 {
		return ""
	}
	const row = "%-22v %8v %13v %7v %14v %5v\n"
	text := fmt.Sprintf(row, "step", "time", "acknowledged", "failed", "longest pause", "lost")
	var before audit
	for _, r := range results {
		text += fmt.Sprintf(row, r.step, r.took.Round(time.Second), r.Acknowledged-before.Acknowledged,
			r.Failed-before.Failed, r.Pause.Round(100*time.Millisecond), r.Lost)
		before = r.audit
	}
	return text
}

//go:build unix

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// outputs is what the Terraform root has created.
type outputs struct{ Group, Endpoint, Logs, Client, Program string }

// deployment is a cluster in AWS. It drives the group with the commands that the module's README gives to operators.
type deployment struct {
	*run
	outputs
}

var _ cluster = (*deployment)(nil)

type instance struct{ InstanceID, LifecycleState string }

func (d *deployment) autoscaling(ctx context.Context, answer any, action string, args ...string) error {
	return d.aws(ctx, answer, append([]string{"autoscaling", action, "--auto-scaling-group-name", d.Group}, args...)...)
}

// awaitNodes waits until the group has exactly count instances, all in service and none of them old.
func (d *deployment) awaitNodes(ctx context.Context, count int, old ...string) (ids []string, err error) {
	err = d.await(ctx, 25*time.Minute, func() error {
		var all []instance
		err := d.aws(ctx, &all, "autoscaling", "describe-auto-scaling-groups", "--auto-scaling-group-names", d.Group,
			"--query", "AutoScalingGroups[].Instances[]")
		if err != nil {
			return err
		}
		ids = nil
		var states []string
		for _, i := range all {
			states = append(states, i.LifecycleState)
			if i.LifecycleState == "InService" && !slices.Contains(old, i.InstanceID) {
				ids = append(ids, i.InstanceID)
			}
		}
		if len(ids) == count && len(all) == count {
			return nil
		}
		slices.Sort(states)
		return fmt.Errorf("waiting for the group, whose instances are %v%s", states, d.obstacle(ctx))
	})
	return ids, err
}

// obstacle returns the group's explanation of its latest activity, such as an exceeded quota. A failed launch does not
// end the wait: the first ones in an account fail until AWS has created the service's role.
func (d *deployment) obstacle(ctx context.Context) string {
	var message string
	err := d.autoscaling(ctx, &message, "describe-scaling-activities", "--query", "Activities[0].StatusMessage")
	if err != nil || message == "" {
		return ""
	}
	return ": " + message
}

func (d *deployment) scale(ctx context.Context, count int) error {
	return d.autoscaling(ctx, nil, "set-desired-capacity", "--desired-capacity", strconv.Itoa(count))
}

func (d *deployment) replace(ctx context.Context, id string) error {
	// AWS refuses while the activity that launched the instance is still open.
	return d.await(ctx, 5*time.Minute, func() error {
		return d.aws(ctx, nil, "autoscaling", "terminate-instance-in-auto-scaling-group", "--instance-id", id,
			"--no-should-decrement-desired-capacity")
	})
}

func (d *deployment) refresh(ctx context.Context) error {
	var id string
	err := d.autoscaling(ctx, &id, "start-instance-refresh", "--query", "InstanceRefreshId",
		"--preferences", "MinHealthyPercentage=100,MaxHealthyPercentage=110")
	if err != nil {
		return err
	}
	var state struct {
		Status, StatusReason string
		PercentageComplete   int
	}
	err = d.await(ctx, time.Hour, func() error {
		state.StatusReason = ""
		err := d.autoscaling(ctx, &state, "describe-instance-refreshes", "--instance-refresh-ids", id,
			"--query", "InstanceRefreshes[0]")
		if err == nil && slices.Contains([]string{"", "Pending", "InProgress", "Baking"}, state.Status) {
			return fmt.Errorf("the refresh is %d%% complete. %s", state.PercentageComplete, state.StatusReason)
		}
		return err
	})
	if err == nil && state.Status != "Successful" {
		return fmt.Errorf("the refresh ended as %s: %s", state.Status, state.StatusReason)
	}
	return err
}

// shell runs a script through Systems Manager. That service refuses an instance until its agent has registered, and
// does not know a command immediately after accepting it.
func (d *deployment) shell(ctx context.Context, instance, script string) (string, error) {
	parameters, err := json.Marshal(map[string][]string{"commands": {script}})
	if err != nil {
		return "", err
	}
	var id string
	err = d.await(ctx, 10*time.Minute, func() error {
		err := d.aws(ctx, &id, "ssm", "send-command", "--document-name", "AWS-RunShellScript",
			"--instance-ids", instance, "--parameters", string(parameters), "--query", "Command.CommandId")
		if err != nil && strings.Contains(err.Error(), "InvalidInstanceId") {
			return fmt.Errorf("waiting for %s to register with Systems Manager", instance)
		}
		return err
	})
	if err != nil {
		return "", err
	}
	var state struct{ Status, StandardOutputContent, StandardErrorContent string }
	err = d.await(ctx, 20*time.Minute, func() error {
		err := d.aws(ctx, &state, "ssm", "get-command-invocation", "--command-id", id, "--instance-id", instance)
		if err != nil && !strings.Contains(err.Error(), "InvocationDoesNotExist") {
			return err
		}
		if slices.Contains([]string{"", "Pending", "InProgress", "Delayed"}, state.Status) {
			return fmt.Errorf("running on %s: %.70s", instance, script)
		}
		return nil
	})
	if err == nil && state.Status != "Success" {
		err = fmt.Errorf("%q on %s ended as %s: %s", script, instance, state.Status,
			strings.TrimSpace(state.StandardOutputContent+state.StandardErrorContent))
	}
	return state.StandardOutputContent, err
}

// startLedger starts this program on the client. Nothing restarts it, because a new ledger would know of no write.
func (d *deployment) startLedger(ctx context.Context) error {
	const path = "/usr/local/bin/kai-ledger"
	_, err := d.shell(ctx, d.Client, fmt.Sprintf("aws s3 cp --only-show-errors --region %s %s %s && "+
		"chmod +x %[3]s && systemd-run --unit kai-ledger %[3]s -ledger %s", d.Region, d.Program, path, d.Endpoint))
	return err
}

func (d *deployment) ledger(ctx context.Context, action string) (string, error) {
	return d.shell(ctx, d.Client, ledgerCommand(ledgerAddress, action))
}

func (d *deployment) hasLogged(ctx context.Context, instance, message string) (bool, error) {
	var events []string
	err := d.aws(ctx, &events, "logs", "filter-log-events", "--log-group-name", d.Logs, "--log-stream-names", instance,
		"--filter-pattern", strconv.Quote(message), "--query", "events[].message")
	return slices.ContainsFunc(events, func(event string) bool { return strings.Contains(event, message) }), err
}

func (d *deployment) retainedVolumes(ctx context.Context) (ids []string, err error) {
	err = d.aws(ctx, &ids, "ec2", "describe-volumes", "--filters", "Name=tag:Name,Values="+d.Group,
		"Name=status,Values=available", "--query", "Volumes[].VolumeId")
	return ids, err
}

func (d *deployment) firing(ctx context.Context) ([]string, error) {
	return d.ownAlarms(ctx, "describe-alarms", "--state-value", "ALARM", "--query", "MetricAlarms[].AlarmName")
}

func (d *deployment) raised(ctx context.Context, since time.Time) ([]string, error) {
	return d.ownAlarms(ctx, "describe-alarm-history", "--history-item-type", "StateUpdate",
		"--start-date", since.UTC().Format(time.RFC3339),
		"--query", "AlarmHistoryItems[?ends_with(HistorySummary, 'to ALARM')].AlarmName")
}

// ownAlarms returns this run's alarms among those that a query of CloudWatch names.
func (d *deployment) ownAlarms(ctx context.Context, query ...string) (own []string, err error) {
	var all []string
	err = d.aws(ctx, &all, append([]string{"cloudwatch"}, query...)...)
	for _, name := range all {
		if short, ok := strings.CutPrefix(name, d.Name+"-kai-"); ok {
			own = append(own, short)
		}
	}
	return own, err
}

// saveEvidence copies the group's history and the nodes' logs to the run's log, before the removal deletes them.
func (d *deployment) saveEvidence() {
	d.say("Saving the nodes' logs")
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	for _, args := range [][]string{
		{"autoscaling", "describe-scaling-activities", "--auto-scaling-group-name", d.Group,
			"--query", "Activities[].[StartTime,StatusCode,Description,StatusMessage]"},
		{"logs", "filter-log-events", "--log-group-name", d.Logs, "--query", "events[].[logStreamName,message]"},
	} {
		cmd := command(ctx, "aws", append(args, "--region", d.Region, "--output", "text")...)
		if err := d.logged(ctx, cmd); err != nil {
			d.say("  %v", err)
		}
	}
}

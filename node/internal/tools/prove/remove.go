//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// kind holds the AWS CLI's arguments for one type of resource. RUN stands for the run's name.
type kind struct {
	name   string
	list   string // prints the IDs of the run's resources
	delete string // takes an ID; empty if Terraform deletes this kind
}

const tagged = " --filters Name=tag:kai-prove,Values=RUN "

func named(list, field string) string {
	return fmt.Sprintf(" --query %s[?starts_with(%s,'RUN')].%[2]s", list, field)
}

var (
	// Forced deletion drops the lifecycle hooks, which a broken cluster may hold for hours.
	groups = kind{"group",
		"autoscaling describe-auto-scaling-groups" + named("AutoScalingGroups", "AutoScalingGroupName"),
		"autoscaling delete-auto-scaling-group --force-delete --auto-scaling-group-name"}
	instances = kind{"instance",
		"ec2 describe-instances" + tagged + "--query Reservations[].Instances[]|[?State.Name!='terminated'].InstanceId",
		"ec2 terminate-instances --instance-ids"}
	volumes = kind{"volume",
		"ec2 describe-volumes" + tagged + "--query Volumes[?State!='deleted'].VolumeId",
		"ec2 delete-volume --volume-id"}
	repositories = kind{"repository",
		"ecr describe-repositories" + named("repositories", "repositoryName"),
		"ecr delete-repository --force --repository-name"}

	// Terraform's state may lack a resource after a crash. A VPC stands for everything in it.
	destroyed = []kind{
		{name: "VPC", list: "ec2 describe-vpcs" + tagged + "--query Vpcs[].VpcId"},
		{name: "gateway", list: "ec2 describe-internet-gateways" + tagged + "--query *[].InternetGatewayId"},
		{name: "address", list: "ec2 describe-addresses" + tagged + "--query Addresses[].AllocationId"},
		{name: "template", list: "ec2 describe-launch-templates" + named("LaunchTemplates", "LaunchTemplateName")},
		{name: "target group", list: "elbv2 describe-target-groups" + named("TargetGroups", "TargetGroupName")},
		{name: "bucket", list: "s3api list-buckets" + named("Buckets", "Name")},
		{name: "secret", list: "secretsmanager list-secrets" + named("SecretList", "Name")},
		{name: "role", list: "iam list-roles" + named("Roles", "RoleName")},
		{name: "profile", list: "iam list-instance-profiles" + named("InstanceProfiles", "InstanceProfileName")},
		{name: "alarm", list: "cloudwatch describe-alarms --alarm-name-prefix RUN --query MetricAlarms[].AlarmName"},
		{name: "table", list: "dynamodb list-tables --query TableNames[?starts_with(@,'RUN')]"},
		{name: "log group",
			list: "logs describe-log-groups --log-group-name-prefix /kai/RUN --query logGroups[].logGroupName"},
	}
)

// remove deletes the run's resources, and then its record. It cannot be interrupted, and may be repeated.
func (r *run) remove() error {
	r.say("Removing %s from account %s, %s", r.Name, r.Account, r.Region)
	ctx := context.Background()
	if err := r.removeResources(ctx); err != nil {
		return fmt.Errorf("%w\nResources of %s MAY REMAIN, AND ARE BILLED. Fix the cause, or delete what is named "+
			"above, and run make prove-aws-remove", err, r.Name)
	}
	_, _ = output(ctx, "docker", "image", "rm", r.Image+"-amd64") // it may never have been built
	r.say("Removed everything")
	return errors.Join(os.Remove(r.record()), os.RemoveAll(r.work()))
}

func (r *run) removeResources(ctx context.Context) error {
	// In another account every list would be empty, and the removal would seem complete.
	var c caller
	err := r.await(ctx, 2*time.Minute, func() (err error) {
		c, err = r.caller(ctx)
		return err
	})
	if err != nil {
		return err
	}
	if c.Account != r.Account {
		return fmt.Errorf("the credentials are for account %s, but the run used %s", c.Account, r.Account)
	}
	if err := r.await(ctx, 30*time.Minute, r.terraformEnded); err != nil {
		return err
	}

	// A failure does not stop the later steps, so that as little as possible stays billed.
	var failures []error
	for _, k := range []kind{groups, instances, volumes, repositories} {
		failures = append(failures, r.clear(ctx, k))
	}
	// Without resources in the state, whatever made the plan fail would only make destroy fail too.
	state, err := os.ReadFile(filepath.Join(r.root(), "terraform.tfstate"))
	if bytes.Contains(state, []byte(`"managed"`)) {
		failures = append(failures, r.terraform(ctx, "destroy", "-auto-approve"))
	} else if !errors.Is(err, fs.ErrNotExist) {
		failures = append(failures, err)
	}
	r.say("Checking that nothing remains")
	deadline := time.Now().Add(2 * time.Minute) // lists lag behind deletions
	for _, k := range destroyed {
		failures = append(failures, r.await(ctx, time.Until(deadline), func() error {
			ids, err := r.list(ctx, k)
			return errors.Join(err, k.remaining(ids))
		}))
	}
	return errors.Join(failures...)
}

// terraformEnded fails while the Terraform of a killed run still works, and may still create resources.
func (r *run) terraformEnded() error {
	held, err := lock(r.root())
	if err != nil {
		return fmt.Errorf("the killed run's Terraform has not ended: %w", err)
	}
	return held.Close()
}

func (r *run) list(ctx context.Context, k kind) (ids []string, err error) {
	err = r.aws(ctx, &ids, strings.Fields(strings.ReplaceAll(k.list, "RUN", r.Name))...)
	return ids, err
}

func (k kind) remaining(ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	return fmt.Errorf("not yet deleted: %s %s", k.name, strings.Join(ids, " "))
}

// clear deletes the run's resources of one kind, and waits until they are gone.
func (r *run) clear(ctx context.Context, k kind) error {
	accepted := map[string]bool{}
	return r.await(ctx, 15*time.Minute, func() error {
		ids, err := r.list(ctx, k)
		for _, id := range ids {
			if !accepted[id] {
				refusal := r.aws(ctx, nil, append(strings.Fields(k.delete), id)...)
				accepted[id] = refusal == nil
				err = errors.Join(err, refusal)
			}
		}
		return errors.Join(k.remaining(ids), err)
	})
}

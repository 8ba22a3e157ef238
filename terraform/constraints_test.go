package terraform

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// constraint is a limit that a cloud API enforces and that providers and moto may not.
type constraint struct {
	attribute, allowed *regexp.Regexp // attribute matches "type.path"
	maxLength          int
}

func limit(attribute, allowed string, maxLength int) constraint {
	whole := func(pattern string) *regexp.Regexp { return regexp.MustCompile(`(?s)^(?:` + pattern + `)$`) }
	return constraint{whole(attribute), whole(allowed), maxLength}
}

const (
	securityGroupText = `[a-zA-Z0-9 ._\-:/()#,@\[\]+=&;{}!$*]*`
	iamName           = `[\w+=,.@-]+`
	rfc1035           = `[a-z]([-a-z0-9]*[a-z0-9])?`
	suffix            = 26 // characters that a provider appends to a name prefix
	updatePolicy      = `google_compute_region_instance_group_manager\.update_policy\.`
)

// Each comment names the API operation or type that imposes the limits below it.
var constraints = []constraint{
	// EC2: CreateSecurityGroup, IpRange, CreateLaunchTemplate.
	limit(`aws_(vpc_)?security_group\w*\.(ingress\.|egress\.)?description`, securityGroupText, 255),
	limit(`aws_security_group\.name_prefix`, securityGroupText, 255-suffix),
	limit(`aws_launch_template\.name_prefix`, `[\w().\-/]+`, 128-suffix),
	limit(`aws_launch_template\.description`, `.*`, 255),
	// Auto Scaling: CreateAutoScalingGroup, LifecycleHookSpecification, PutScalingPolicy.
	limit(`aws_autoscaling_(group|policy)\.name`, `[!-9;-~]+`, 255),
	limit(`aws_autoscaling_group\.initial_lifecycle_hook\.name`, `[\w\-/]+`, 255),
	// Elastic Load Balancing: CreateLoadBalancer, CreateTargetGroup.
	limit(`aws_lb(_target_group)?\.name`, `[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?`, 32),
	// IAM: CreateRole, PutRolePolicy, CreateInstanceProfile, Tag (which is stricter than EC2's).
	limit(`aws_iam_role\.name_prefix`, iamName, 64-suffix),
	limit(`aws_iam_role\.description`, `[\t\n\r -~¡-ÿ]*`, 1000),
	limit(`aws_iam_role_policy\.name`, iamName, 128),
	limit(`aws_iam_instance_profile\.name_prefix`, iamName, 128-suffix),
	limit(`aws_.*\.(tags\..*|tag\.value)`, `[\pL\pZ\pN_.:/=+\-@]*`, 256),
	// CloudWatch: PutMetricAlarm, CreateLogGroup, PutMetricFilter.
	limit(`aws_cloudwatch_metric_alarm\.(alarm|metric)_name`, `.+`, 255),
	limit(`aws_cloudwatch_metric_alarm\.alarm_description`, `.*`, 1024),
	limit(`aws_cloudwatch_log_group\.name`, `[\w.\-/#]+`, 512),
	limit(`aws_cloudwatch_log_metric_filter\.name`, `[^:*]+`, 512),
	limit(`aws_cloudwatch_log_metric_filter\.metric_transformation\.name(space)?`, `[^:*$]+`, 255),
	// KMS: CreateKey, CreateAlias. S3: CreateBucket. DynamoDB: CreateTable. SNS: CreateTopic. Route 53: record names.
	limit(`aws_kms_key\.description`, `.*`, 8192),
	limit(`aws_kms_alias\.name`, `alias/[\w/-]+`, 256),
	limit(`aws_s3_bucket\.bucket_prefix`, `[a-z0-9][a-z0-9.-]*`, 63-suffix),
	limit(`aws_dynamodb_table\.(attribute\.)?name`, `[\w.-]{3,}`, 255),
	limit(`aws_sns_topic\.name`, `[\w-]+`, 256),
	limit(`aws_route53_record\.name`, `[\w.-]+`, 255),
	// Secrets Manager: CreateSecret.
	limit(`aws_secretsmanager_secret\.name_prefix`, `[\w/+=.@-]+`, 512-suffix),
	limit(`aws_secretsmanager_secret\.description`, `.*`, 2048),

	// Compute Engine: resource names, network tags, labels, metadata.
	limit(`google_compute_\w+\.(name|named_port\.name|(source_|target_)?tags|disk\.device_name)`, rfc1035, 63),
	limit(`google_compute_\w+\.name_prefix`, `[a-z][-a-z0-9]*`, 63-suffix),
	limit(`google_compute_\w+\.base_instance_name`, rfc1035, 58),
	limit(`google_compute_\w+\.description`, `.*`, 2048),
	limit(`google_compute_\w+\.metadata\..*`, `.*`, 256<<10),
	limit(`google_.*\.labels\..*`, `[a-z0-9_-]*`, 63),
	// Managed instance groups with spot instances and stateful disks.
	limit(`google_compute_region_instance_template\.scheduling\.instance_termination_action`, `STOP`, 4),
	limit(updatePolicy+`replacement_method`, `RECREATE`, 8),
	limit(updatePolicy+`instance_redistribution_type`, `NONE`, 4),
	limit(updatePolicy+`max_surge_fixed`, `0`, 1),
	// IAM: ServiceAccount, Role. Cloud Storage: bucket names.
	limit(`google_service_account\.account_id`, `[a-z][-a-z0-9]{4,}[a-z0-9]`, 30),
	limit(`google_service_account\.display_name|google_project_iam_custom_role\.title`, `.*`, 100),
	limit(`google_project_iam_custom_role\.role_id`, `[\w.]{3,}`, 64),
	limit(`google_(service_account|project_iam_custom_role)\.description`, `.*`, 256),
	limit(`google_storage_bucket\.name`, `[a-z0-9][a-z0-9_-]+[a-z0-9]`, 63),
	// Secret Manager: projects.secrets.create.
	limit(`google_secret_manager_secret\.secret_id`, `[\w-]+`, 255),
	// Cloud Logging: LogMetric.
	limit(`google_logging_metric\.name`, `[\w\-.,+!*'()%][\w\-.,+!*'()%/]*`, 100),
}

// freeText matches the attributes that must have a constraint, so that a new resource cannot go unchecked.
var freeText = regexp.MustCompile(`(\.name|\.name_prefix|description)$`)

// flatten returns the scalar values of a resource by dotted path, without list indexes.
func flatten(attributes map[string]any) map[string][]string {
	flat := map[string][]string{}
	var walk func(path string, value any)
	walk = func(path string, value any) {
		switch v := value.(type) {
		case nil:
		case map[string]any:
			for key, child := range v {
				walk(path+"."+key, child)
			}
		case []any:
			for _, child := range v {
				walk(path, child)
			}
		default:
			flat[path[1:]] = append(flat[path[1:]], fmt.Sprint(v))
		}
	}
	walk("", attributes)
	return flat
}

// validate reports whether any constraint applies to an attribute, and whether its value violates one.
func validate(attribute, value string) (constrained bool, err error) {
	for _, c := range constraints {
		if !c.attribute.MatchString(attribute) {
			continue
		}
		constrained = true
		if !c.allowed.MatchString(value) || utf8.RuneCountInString(value) > c.maxLength {
			return true, fmt.Errorf("%s = %q must match %s within %d characters", attribute, value, c.allowed, c.maxLength)
		}
	}
	if !constrained && freeText.MatchString(attribute) {
		return false, fmt.Errorf("%s has no constraint: add the one from its API reference", attribute)
	}
	return constrained, nil
}

func checkConstraints(t *testing.T, p plan) {
	checked := 0
	for _, r := range p.Resources {
		for path, values := range flatten(r.Change.After) {
			for _, value := range values {
				if constrained, err := validate(r.Type+"."+path, value); err != nil {
					t.Errorf("%s: %v", r.Address, err)
				} else if constrained {
					checked++
				}
			}
		}
	}
	if checked == 0 {
		t.Error("the plan has no constrained values")
	}
	t.Logf("checked %d values of %d resources", checked, len(p.Resources))
}

func TestConstraintsRejectWhatTheAPIsReject(t *testing.T) {
	for _, c := range [][2]string{
		{"aws_vpc_security_group_egress_rule.description", "AWS APIs and the image's registry"},
		{"google_compute_region_instance_template.scheduling.instance_termination_action", "DELETE"},
		{"aws_lb.name", strings.Repeat("a", 33)},
		{"aws_unlisted.description", "anything"},
	} {
		if _, err := validate(c[0], c[1]); err == nil {
			t.Errorf("%s = %q was accepted", c[0], c[1])
		}
	}
}

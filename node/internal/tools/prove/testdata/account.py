"""Acts on the emulated account at the URL in the first argument, independently of the command under test."""

import sys
import time
from typing import Any

import boto3
import jmespath
from botocore.config import Config


def client(service: str) -> Any:
    return boto3.client(service, endpoint_url=sys.argv[1], region_name="eu-central-1", config=Config(read_timeout=None))


ec2, s3, ecr, logs = map(client, ["ec2", "s3", "ecr", "logs"])
ZONE = "eu-central-1a"


def image(repository: str) -> None:
    manifest = '{"schemaVersion":2,"mediaType":"application/vnd.docker.distribution.manifest.v2+json","layers":[]}'
    ecr.put_image(repositoryName=repository, imageTag="proof", imageManifest=manifest)


def bystanders(name: str) -> None:
    """Creates resources that look like those of another run."""
    tags = [{"Key": "kai-prove", "Value": name}]
    ami = ec2.describe_images()["Images"][0]["ImageId"]
    ec2.create_tags(Tags=tags, Resources=[
        ec2.create_vpc(CidrBlock="10.64.0.0/16")["Vpc"]["VpcId"],
        ec2.create_volume(AvailabilityZone=ZONE, Size=1)["VolumeId"],
        ec2.allocate_address()["AllocationId"],
    ])
    ec2.create_volume(AvailabilityZone=ZONE, Size=1)
    ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData={"ImageId": ami, "InstanceType": "t3.micro"})
    client("autoscaling").create_auto_scaling_group(
        AutoScalingGroupName=name + "-kai-main", MinSize=1, MaxSize=1, AvailabilityZones=[ZONE],
        LaunchTemplate={"LaunchTemplateName": name, "Version": "1"}, Tags=[{**tags[0], "PropagateAtLaunch": True}])
    s3.create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": "eu-central-1"})
    s3.put_object(Bucket=name, Key="FOUNDED", Body=b"1")
    ecr.create_repository(repositoryName=name, tags=tags)
    image(name)
    logs.create_log_group(logGroupName="/kai/" + name)
    client("secretsmanager").create_secret(Name=name + "/KAI_ADMIN_TOKEN", SecretString="1", Tags=tags)


def tag_volumes(name: str) -> None:
    """Gives a group's data volumes the tags of its launch template. AWS does that at launch, but moto does not."""
    [template] = [t["LaunchTemplateId"] for t in ec2.describe_launch_templates()["LaunchTemplates"]
                  if t["LaunchTemplateName"].startswith(name)]
    [version] = ec2.describe_launch_template_versions(LaunchTemplateId=template)["LaunchTemplateVersions"]
    [tags] = [s["Tags"] for s in version["LaunchTemplateData"]["TagSpecifications"] if s["ResourceType"] == "volume"]
    ec2.create_tags(Tags=tags, Resources=[v["VolumeId"] for v in ec2.describe_volumes()["Volumes"] if v["Size"] == 10])


def use(name: str) -> None:
    """Leaves what Docker and real nodes would: an image, versions of objects, and logs."""
    image(name)
    [bucket] = [b["Name"] for b in s3.list_buckets()["Buckets"] if b["Name"].startswith(name + "-kai-")]
    policy = s3.get_bucket_policy(Bucket=bucket)["Policy"]  # it requires TLS, which the emulator does not have
    s3.delete_bucket_policy(Bucket=bucket)
    for key in ["rewritten", "rewritten", "kept"]:  # moto crashes on a delete marker once versioning is suspended
        s3.put_object(Bucket=bucket, Key=key, Body=b"1")
    s3.put_bucket_policy(Bucket=bucket, Policy=policy)
    stream = {"logGroupName": "/kai/" + name, "logStreamName": "node"}
    logs.create_log_stream(**stream)
    logs.put_log_events(**stream, logEvents=[{"timestamp": int(time.time() * 1000), "message": "a line of a node"}])


def inventory() -> None:
    """Prints everything that exists."""
    for service, call, query in [
        ("ec2", "describe_instances", "Reservations[].Instances[] | [?State.Name!='terminated'].InstanceId"),
        ("ec2", "describe_volumes", "Volumes[].VolumeId"),
        ("ec2", "describe_vpcs", "Vpcs[].VpcId"),
        ("ec2", "describe_subnets", "Subnets[].SubnetId"),
        ("ec2", "describe_addresses", "Addresses[].AllocationId"),
        ("ec2", "describe_internet_gateways", "InternetGateways[].InternetGatewayId"),
        ("ec2", "describe_nat_gateways", "NatGateways[?State!='deleted'].NatGatewayId"),
        ("ec2", "describe_vpc_endpoints", "VpcEndpoints[?State!='deleted'].VpcEndpointId"),
        ("ec2", "describe_security_groups", "SecurityGroups[?GroupName!='default'].GroupName"),
        ("ec2", "describe_launch_templates", "LaunchTemplates[].LaunchTemplateName"),
        ("autoscaling", "describe_auto_scaling_groups", "AutoScalingGroups[].AutoScalingGroupName"),
        ("elbv2", "describe_load_balancers", "LoadBalancers[].LoadBalancerName"),
        ("elbv2", "describe_target_groups", "TargetGroups[].TargetGroupName"),
        ("iam", "list_roles", "Roles[].RoleName"),
        ("iam", "list_instance_profiles", "InstanceProfiles[].InstanceProfileName"),
        ("logs", "describe_log_groups", "logGroups[].logGroupName"),
        ("cloudwatch", "describe_alarms", "MetricAlarms[].AlarmName"),
        ("dynamodb", "list_tables", "TableNames"),
        ("kms", "list_aliases", "Aliases[?!starts_with(AliasName, 'alias/aws/')].AliasName"),
    ]:
        print(call, sorted(jmespath.search(query, getattr(client(service), call)()) or []))
    for secret in client("secretsmanager").list_secrets(IncludePlannedDeletion=True)["SecretList"]:
        print("secret", secret["Name"], secret.get("DeletedDate"))
    for bucket in s3.list_buckets()["Buckets"]:
        print("bucket", bucket["Name"], s3.list_objects_v2(Bucket=bucket["Name"])["KeyCount"])
    for name in [r["repositoryName"] for r in ecr.describe_repositories()["repositories"]]:
        print("repository", name, ecr.list_images(repositoryName=name)["imageIds"])
    kms = client("kms")
    for key in [kms.describe_key(KeyId=k["KeyId"])["KeyMetadata"] for k in kms.list_keys()["Keys"]]:
        if key["KeyState"] != "PendingDeletion" and "kai" in key["Description"]:
            print("key", key["Description"])


{"bystanders": bystanders, "tag-volumes": tag_volumes, "use": use, "inventory": inventory}[sys.argv[2]](*sys.argv[3:])

# What a node may do, and nothing else. tests/iam.tftest.hcl holds each statement.

locals {
  # The name of an image in ECR identifies its repository. Both values are null for other registries.
  ecr = try(regex(
    "^(?P<account>[0-9]{12})\\.dkr[.-]ecr(?:-fips)?\\.(?P<region>[a-z0-9-]+)\\.(?:amazonaws\\.com(?:\\.cn)?|on\\.aws)/(?P<name>[^:@]+)",
    var.image,
  ), null)
  ecr_repository_arn = var.ecr_repository_arn != null ? var.ecr_repository_arn : try(
    "arn:${local.partition}:ecr:${local.ecr.region}:${local.ecr.account}:repository/${local.ecr.name}", null
  )

  group_arns = [for g in keys(local.groups) :
  "arn:${local.partition}:autoscaling:${local.region}:*:autoScalingGroup:*:autoScalingGroupName/${local.group_names[g]}"]

  statements = concat(
    [
      {
        # Descriptions cannot be restricted to resources.
        Sid      = "FindPeers"
        Effect   = "Allow"
        Action   = ["ec2:DescribeInstances", "autoscaling:DescribeAutoScalingInstances", "autoscaling:DescribeLifecycleHooks"]
        Resource = "*"
      },
      {
        Sid      = "ComeAndGo"
        Effect   = "Allow"
        Action   = ["autoscaling:RecordLifecycleActionHeartbeat", "autoscaling:CompleteLifecycleAction"]
        Resource = local.group_arns
      },
      {
        # Of the whole bucket: who may list a prefix only is told 403 of an object that is not there, and 404 is what founding and snapshots go by.
        Sid      = "ListSnapshots"
        Effect   = "Allow"
        Action   = "s3:ListBucket"
        Resource = local.bucket_arn
      },
      {
        # Deleting is pruning. Large objects go up in parts, and failed ones are aborted.
        Sid      = "Snapshots"
        Effect   = "Allow"
        Action   = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"]
        Resource = "${local.bucket_arn}/${local.prefix}*"
      },
      {
        Sid      = "Log"
        Effect   = "Allow"
        Action   = ["logs:CreateLogStream", "logs:PutLogEvents"]
        Resource = "${aws_cloudwatch_log_group.kai.arn}:*"
      },
    ],
    [for arn in local.has_bucket_key ? [local.bucket_key_arn] : [] : {
      Sid       = "SnapshotKey"
      Effect    = "Allow"
      Action    = ["kms:GenerateDataKey", "kms:Decrypt"]
      Resource  = arn
      Condition = { StringEquals = { "kms:ViaService" = "s3.${local.region}.amazonaws.com" } }
    }],
    [{
      Sid      = "Secrets"
      Effect   = "Allow"
      Action   = "secretsmanager:GetSecretValue"
      Resource = values(local.secrets)
    }],
    # A secret may be encrypted with a key of the customer's own, whose name it does not tell.
    [for arns in length(var.secrets) == 0 ? [] : [values(var.secrets)] : {
      Sid       = "SecretKeys"
      Effect    = "Allow"
      Action    = "kms:Decrypt"
      Resource  = "*"
      Condition = { StringEquals = { "kms:ViaService" = "secretsmanager.${local.region}.amazonaws.com" } }
    }],
    [for arn in local.ecr_repository_arn[*] : {
      Sid      = "Registry"
      Effect   = "Allow"
      Action   = "ecr:GetAuthorizationToken"
      Resource = "*"
    }],
    [for arn in local.ecr_repository_arn[*] : {
      Sid      = "Image"
      Effect   = "Allow"
      Action   = ["ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"]
      Resource = arn
    }],
    [
      {
        Sid      = "FindTargetGroup"
        Effect   = "Allow"
        Action   = "elasticloadbalancing:DescribeTargetGroups"
        Resource = "*"
      },
      {
        Sid      = "TakeTraffic"
        Effect   = "Allow"
        Action   = "elasticloadbalancing:RegisterTargets"
        Resource = aws_lb_target_group.kai.arn
      },
    ],
    # The request names an instance, and may be checked against its volume too. An instance can name only itself.
    [for _ in local.deletes_released ? [true] : [] : {
      Sid       = "ReleaseOwnInstance"
      Effect    = "Allow"
      Action    = "ec2:ModifyInstanceAttribute"
      Resource  = "arn:${local.partition}:ec2:${local.region}:*:instance/*"
      Condition = { ArnLike = { "ec2:SourceInstanceARN" = "arn:${local.partition}:ec2:*:*:instance/$${ec2:InstanceId}" } }
    }],
    [for _ in local.deletes_released ? [true] : [] : {
      Sid       = "ReleaseOwnVolume"
      Effect    = "Allow"
      Action    = "ec2:ModifyInstanceAttribute"
      Resource  = "arn:${local.partition}:ec2:${local.region}:*:volume/*"
      Condition = { StringEquals = { "aws:ResourceTag/Name" = local.group_names["main"] } }
    }],
  )
}

resource "aws_iam_role" "node" {
  name_prefix          = "${var.name}-kai-"
  description          = local.role_description
  permissions_boundary = var.permissions_boundary
  tags                 = var.tags
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sts:AssumeRole"
      Principal = { Service = "ec2.amazonaws.com" }
    }]
  })

  lifecycle {
    ignore_changes = [description] # see secret.tf
  }
}

resource "aws_iam_role_policy" "node" {
  name   = "kai"
  role   = aws_iam_role.node.id
  policy = jsonencode({ Version = "2012-10-17", Statement = local.statements })
}

resource "aws_iam_role_policy_attachment" "ssm" {
  count = var.ssm ? 1 : 0

  role       = aws_iam_role.node.name
  policy_arn = "arn:${local.partition}:iam::aws:policy/AmazonSSMManagedInstanceCore"
}

resource "aws_iam_instance_profile" "node" {
  name_prefix = "${var.name}-kai-"
  role        = aws_iam_role.node.name
  tags        = var.tags
}

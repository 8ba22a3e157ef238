# CloudWatch alarms. Those in local.verdicts cover whatever kai doctor finds. The others fire sooner, or cover what
# no running node can report.

locals {
  load_balancer = { LoadBalancer = aws_lb.kai.arn_suffix, TargetGroup = aws_lb_target_group.kai.arn_suffix }

  # Nodes repeat these messages about once a minute, for as long as the condition lasts.
  verdicts = {
    degraded = {
      pattern = "\"kai doctor reports a fault\""
      period  = 300
      summary = "is degraded or unavailable"
    }
    unavailable = {
      pattern = "\"kai doctor reports a fault: the cluster is unavailable\""
      period  = 120
      summary = "cannot serve some or all of its keys"
    }
    disk = {
      pattern = "\"kai doctor reports that a disk is running out of space\""
      period  = 300
      summary = "has a disk that is running out of space"
    }
  }
}

resource "aws_cloudwatch_log_metric_filter" "verdict" {
  for_each = local.verdicts

  name           = "${var.name}-kai-${each.key}"
  log_group_name = aws_cloudwatch_log_group.kai.name
  pattern        = each.value.pattern

  metric_transformation {
    name      = "${var.name}-kai-${each.key}"
    namespace = "Kai"
    value     = "1"
  }
}

resource "aws_cloudwatch_metric_alarm" "verdict" {
  for_each = local.verdicts

  alarm_name          = "${var.name}-kai-${each.key}"
  alarm_description   = "${var.name} ${each.value.summary}. Run kai doctor for the cause and the next step, which are also in the log."
  namespace           = "Kai"
  metric_name         = aws_cloudwatch_log_metric_filter.verdict[each.key].name
  statistic           = "Sum"
  period              = each.value.period
  evaluation_periods  = 3
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags
}

resource "aws_cloudwatch_metric_alarm" "unready" {
  alarm_name          = "${var.name}-kai-unready"
  alarm_description   = "A node of ${var.name} has not been ready for 15 minutes. GET /readyz on its admin port lists the reasons."
  namespace           = "AWS/NetworkELB"
  metric_name         = "UnHealthyHostCount"
  dimensions          = local.load_balancer
  statistic           = "Maximum"
  period              = 60
  evaluation_periods  = 15
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags
}

resource "aws_cloudwatch_metric_alarm" "few" {
  alarm_name          = "${var.name}-kai-few"
  alarm_description   = "Fewer than ${local.replicas} nodes of ${var.name} are ready. Another failure may make partitions unavailable."
  evaluation_periods  = 3
  comparison_operator = "LessThanThreshold"
  threshold           = local.replicas
  treat_missing_data  = "breaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags

  # A group that is scaled to zero is not short of nodes.
  metric_query {
    id          = "nodes"
    expression  = "IF(desired > 0, FILL(ready, 0), ${local.replicas})"
    return_data = true
  }
  metric_query {
    id = "ready"
    metric {
      namespace   = "AWS/NetworkELB"
      metric_name = "HealthyHostCount"
      dimensions  = local.load_balancer
      stat        = "Minimum"
      period      = 60
    }
  }
  metric_query {
    id = "desired"
    metric {
      namespace   = "AWS/AutoScaling"
      metric_name = "GroupDesiredCapacity"
      dimensions  = { AutoScalingGroupName = local.group_names["main"] }
      stat        = "Maximum"
      period      = 60
    }
  }
}

# Nodes stay ready, and in the load balancer, while a few partitions have lost their quorum. Each says so in its log once a minute.
resource "aws_cloudwatch_log_metric_filter" "unreachable" {
  name           = "${var.name}-kai-unreachable"
  log_group_name = aws_cloudwatch_log_group.kai.name
  pattern        = "\"no quorum in reach for\""

  metric_transformation {
    name      = "${var.name}-kai-unreachable"
    namespace = "Kai"
    value     = "1"
  }
}

resource "aws_cloudwatch_metric_alarm" "unreachable" {
  alarm_name          = "${var.name}-kai-unreachable"
  alarm_description   = "Partitions of ${var.name} have no quorum, so their keys are unavailable. Run kai status to find the missing nodes."
  namespace           = "Kai"
  metric_name         = aws_cloudwatch_log_metric_filter.unreachable.name
  statistic           = "Sum"
  period              = 120
  evaluation_periods  = 3
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags
}

# Nodes repeat this warning while the loss of one zone would cost some partition its quorum.
resource "aws_cloudwatch_log_metric_filter" "single_zone" {
  name           = "${var.name}-kai-single-zone"
  log_group_name = aws_cloudwatch_log_group.kai.name
  pattern        = "\"quorum depends on a single zone\""

  metric_transformation {
    name      = "${var.name}-kai-single-zone"
    namespace = "Kai"
    value     = "1"
  }
}

resource "aws_cloudwatch_metric_alarm" "single_zone" {
  alarm_name          = "${var.name}-kai-single-zone"
  alarm_description   = "An outage of one zone would make partitions of ${var.name} unavailable. Run kai status and add nodes in the missing zone."
  namespace           = "Kai"
  metric_name         = aws_cloudwatch_log_metric_filter.single_zone.name
  statistic           = "Sum"
  period              = 600
  evaluation_periods  = 3
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags
}

# Nodes repeat this message every hour until an operator acknowledges the recovery.
resource "aws_cloudwatch_log_metric_filter" "possible_loss" {
  count          = var.auto_recover == null ? 0 : 1
  name           = "${var.name}-kai-possible-loss"
  log_group_name = aws_cloudwatch_log_group.kai.name
  pattern        = "\"an unattended recovery may have lost\""

  metric_transformation {
    name      = "${var.name}-kai-possible-loss"
    namespace = "Kai"
    value     = "1"
  }
}

resource "aws_cloudwatch_metric_alarm" "possible_loss" {
  count               = var.auto_recover == null ? 0 : 1
  alarm_name          = "${var.name}-kai-possible-loss"
  alarm_description   = "${var.name} has recovered by itself and may have lost writes. Run kai doctor for the interval, then kai backup acknowledge."
  namespace           = "Kai"
  metric_name         = aws_cloudwatch_log_metric_filter.possible_loss[0].name
  statistic           = "Sum"
  period              = 300
  evaluation_periods  = 14
  datapoints_to_alarm = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags
}

# The startup script reports an instance that does not become ready, and a launch hook that is held without progress.
resource "aws_cloudwatch_log_metric_filter" "setup" {
  name           = "${var.name}-kai-setup"
  log_group_name = aws_cloudwatch_log_group.kai.name
  pattern        = "\"instance setup failed\""

  metric_transformation {
    name      = "${var.name}-kai-setup"
    namespace = "Kai"
    value     = "1"
  }
}

resource "aws_cloudwatch_metric_alarm" "setup" {
  alarm_name          = "${var.name}-kai-setup"
  alarm_description   = "A new instance of ${var.name} did not become ready, or its launch makes no progress. Read the log streams that end in -setup."
  namespace           = "Kai"
  metric_name         = aws_cloudwatch_log_metric_filter.setup.name
  statistic           = "Sum"
  period              = 300
  evaluation_periods  = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  tags                = var.tags
}

resource "aws_cloudwatch_metric_alarm" "cpu" {
  for_each = local.groups

  alarm_name          = "${local.group_names[each.key]}-cpu"
  alarm_description   = "Nodes of ${local.group_names[each.key]} have high CPU utilization. Add nodes."
  namespace           = "AWS/EC2"
  metric_name         = "CPUUtilization"
  dimensions          = { AutoScalingGroupName = aws_autoscaling_group.node[each.key].name }
  statistic           = "Average"
  period              = 300
  evaluation_periods  = 3
  comparison_operator = "GreaterThanThreshold"
  threshold           = 85
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags
}

# Prometheus cannot report this, because the node logs it as it exits.
resource "aws_cloudwatch_log_metric_filter" "final_snapshot" {
  name           = "${var.name}-kai-final-snapshot"
  log_group_name = aws_cloudwatch_log_group.kai.name
  pattern        = "\"stopping without a final snapshot: acknowledged writes are not backed up\""

  metric_transformation {
    name      = "${var.name}-kai-final-snapshot"
    namespace = "Kai"
    value     = "1"
  }
}

resource "aws_cloudwatch_metric_alarm" "final_snapshot" {
  alarm_name          = "${var.name}-kai-final-snapshot"
  alarm_description   = "A node of ${var.name} stopped with writes that are in no snapshot. Keep its data volume and read its log."
  namespace           = "Kai"
  metric_name         = aws_cloudwatch_log_metric_filter.final_snapshot.name
  statistic           = "Sum"
  period              = 300
  evaluation_periods  = 1
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  tags                = var.tags
}

# Nodes repeat these warnings for as long as snapshots, prunes or continuous backup fail.
resource "aws_cloudwatch_log_metric_filter" "backup" {
  for_each = {
    snapshots = { pattern = "\"a backup operation failed\"" }
    log       = { pattern = "\"continuous backup is falling behind\"" }
  }

  name           = "${var.name}-kai-backup-${each.key}"
  log_group_name = aws_cloudwatch_log_group.kai.name
  pattern        = each.value.pattern

  metric_transformation {
    name      = "${var.name}-kai-backup"
    namespace = "Kai"
    value     = "1"
  }
}

resource "aws_cloudwatch_metric_alarm" "backup" {
  alarm_name          = "${var.name}-kai-backup"
  alarm_description   = "Backups of ${var.name} keep failing, so recent writes may be only on the nodes. Run kai doctor, and do not scale to zero."
  namespace           = "Kai"
  metric_name         = aws_cloudwatch_log_metric_filter.backup["log"].metric_transformation[0].name
  statistic           = "Sum"
  period              = 300
  evaluation_periods  = 8
  datapoints_to_alarm = 3 # a failed prune is repeated only every ten minutes
  comparison_operator = "GreaterThanThreshold"
  threshold           = 0
  treat_missing_data  = "notBreaching"
  alarm_actions       = var.alarm_topic_arns
  ok_actions          = var.alarm_topic_arns
  tags                = var.tags
}

output "endpoint" {
  description = "Address for memcache clients, as host:port."
  value       = "${var.dns == null ? aws_lb.kai.dns_name : aws_route53_record.kai[0].fqdn}:${local.ports.clients}"
}

output "tls" {
  description = "Whether clients must use TLS."
  value       = var.tls_certificate_arn != null
}

output "load_balancer" {
  description = "dns_name, zone_id and arn of the load balancer."
  value       = { dns_name = aws_lb.kai.dns_name, zone_id = aws_lb.kai.zone_id, arn = aws_lb.kai.arn }
}

output "node_security_group_id" {
  description = "Security group of the nodes."
  value       = aws_security_group.node.id
}

output "autoscaling_groups" {
  description = "Names of the Auto Scaling groups, keyed by main and spot."
  value       = { for k, g in aws_autoscaling_group.node : k => g.name }
}

output "role_name" {
  description = "IAM role of the instances."
  value       = aws_iam_role.node.name
}

output "backup_url" {
  description = "Value of KAI_BACKUP_URL, for running `kai backup` elsewhere."
  value       = local.environment["main"].KAI_BACKUP_URL
}

output "log_group" {
  description = "CloudWatch log group of the nodes."
  value       = aws_cloudwatch_log_group.kai.name
}

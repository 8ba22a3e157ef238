output "endpoint" {
  description = "Address for memcache clients, as host:port."
  value       = "${google_compute_forwarding_rule.clients.ip_address}:${local.ports.clients}"
}

output "instance_groups" {
  description = "Names of the managed instance groups, keyed by main and spot."
  value       = { for k, g in google_compute_region_instance_group_manager.node : k => g.name }
}

output "service_account" {
  description = "Service account of the instances."
  value       = google_service_account.node.email
}

output "backup_url" {
  description = "Value of KAI_BACKUP_URL, for running `kai backup` elsewhere."
  value       = local.environment["main"].KAI_BACKUP_URL
}

# The instances.

locals {
  # Compute Engine powers off a standard instance 120 s after it asks it to shut down, and a spot instance after 30 s.
  # There are no lifecycle hooks: drain first, see README.
  drain_seconds = { for g, v in local.groups : g => v.spot ? 20 : 105 }

  # Some machine series have only Hyperdisks. Others, such as N2, take some kinds of Hyperdisk but boot from a Persistent Disk.
  boot_disk_type = coalesce(var.boot_disk_type, var.data_disk.type == "hyperdisk-balanced" ? "hyperdisk-balanced" : "pd-balanced")

  environment = { for g in keys(local.groups) : g => merge(
    {
      GOOGLE_CLOUD_PROJECT  = var.project
      KAI_AUTO_RECOVER      = var.auto_recover
      KAI_BACKUP_CONTINUOUS = can(regex("^[0hms]+$", var.backup.interval)) ? null : "5s" # it needs scheduled snapshots
      KAI_BACKUP_INTERVAL   = var.backup.interval
      KAI_BACKUP_KEEP       = tostring(var.backup.keep)
      KAI_BACKUP_URL        = "gs://${local.bucket}?prefix=${local.prefix}"
      KAI_BOOTSTRAP_EXPECT  = tostring(local.founders)
      KAI_CLUSTER           = var.name
      KAI_DISCOVERY         = "gce:label=${local.cluster_label}=${var.name}"
      KAI_DRAIN_TIMEOUT     = "${local.drain_seconds[g]}s"
      KAI_HIBERNATE         = "true"
      KAI_QUORUM            = var.quorum
      KAI_SHUTDOWN_DELAY    = "15s" # two health checks, and what it takes to act on them
    },
    var.settings,
  ) }
}

resource "google_compute_region_instance_template" "node" {
  for_each = local.groups

  name_prefix  = "${var.name}-kai-${each.key}-"
  description  = "Nodes of ${var.name}, ${each.key}"
  project      = var.project
  region       = var.region
  machine_type = var.machine_type
  tags         = [local.tag]
  labels       = local.labels

  disk {
    boot         = true
    auto_delete  = true
    source_image = "projects/cos-cloud/global/images/family/cos-stable"
    disk_type    = local.boot_disk_type
    disk_size_gb = 16
    dynamic "disk_encryption_key" {
      for_each = var.kms_key[*]
      content {
        kms_key_self_link = disk_encryption_key.value
      }
    }
  }

  disk {
    auto_delete  = false # see stateful_disk
    labels       = local.labels
    device_name  = "data"
    disk_type    = var.data_disk.type
    disk_size_gb = var.data_disk.size
    dynamic "disk_encryption_key" {
      for_each = var.kms_key[*]
      content {
        kms_key_self_link = disk_encryption_key.value
      }
    }
  }

  # No access_config: no public address.
  network_interface {
    network    = var.network
    subnetwork = var.subnetwork
  }

  service_account {
    email  = google_service_account.node.email
    scopes = ["https://www.googleapis.com/auth/cloud-platform"]
  }

  shielded_instance_config {
    enable_secure_boot          = true
    enable_vtpm                 = true
    enable_integrity_monitoring = true
  }

  scheduling {
    provisioning_model          = each.value.spot ? "SPOT" : "STANDARD"
    preemptible                 = each.value.spot
    automatic_restart           = !each.value.spot
    on_host_maintenance         = each.value.spot ? "TERMINATE" : "MIGRATE"
    instance_termination_action = each.value.spot ? "STOP" : null # managed instance groups reject DELETE
  }

  metadata = {
    google-logging-enabled = "true" # unlike Docker's gcplogs driver, the agent cannot keep a node from starting
    enable-oslogin         = "TRUE"
    user-data = templatefile("${path.module}/cloud-init.yaml.tftpl", {
      image        = var.image
      registry     = var.artifact_registry == null ? "" : split("/", var.image)[0]
      environment  = { for k, v in local.environment[each.key] : k => v if v != null } # an earlier release does not start with a name that it does not know
      secrets      = local.secrets
      stop_seconds = local.drain_seconds[each.key] + 5
    })
  }

  lifecycle {
    create_before_destroy = true

    precondition {
      condition     = contains(keys(local.secrets), "KAI_CLUSTER_SECRET")
      error_message = "This cluster runs with a KAI_CLUSTER_SECRET of your own, and a generated one would split it. Keep it in secrets."
    }
    precondition {
      condition     = !local.began_unprotected || local.tls_mode != "unset" && contains(["off", "accept"], terraform_data.first_protection.input.tls_mode)
      error_message = "This cluster was created without a cluster secret, and nodes that require one would split it. Apply settings.KAI_CLUSTER_TLS_MODE = \"accept\", then \"send\", then \"require\", and replace all instances after each step. Keep the last setting. See Protection in the module's README."
    }
  }
}

resource "google_compute_region_instance_group_manager" "node" {
  for_each = local.groups

  name                             = "${var.name}-kai-${each.key}"
  project                          = var.project
  region                           = var.region
  base_instance_name               = "${var.name}-kai-${each.key}"
  distribution_policy_zones        = each.value.zones
  distribution_policy_target_shape = "EVEN"
  target_size                      = each.value.size
  wait_for_instances               = false

  version {
    instance_template = google_compute_region_instance_template.node[each.key].id
  }

  # A new template is taken by instances that are replaced one by one, each once the one before serves: see README. The group itself cannot
  # wait for that, and would replace one in each zone at once. For the same reason nothing heals by itself what is only not ready.
  update_policy {
    type                           = "OPPORTUNISTIC"
    minimal_action                 = "REPLACE"
    most_disruptive_allowed_action = "REPLACE"
    instance_redistribution_type   = "NONE"

    # A stateful group must recreate instances in place, without surge. The API then requires at least one unavailable
    # instance per zone; that limit applies only to rolling updates, which this module never starts.
    replacement_method    = "RECREATE"
    max_surge_fixed       = 0
    max_unavailable_fixed = length(each.value.zones)
  }

  # An instance that is stopped, preempted, repaired or updated gets its data disk back.
  stateful_disk {
    device_name = "data"
    delete_rule = "NEVER" # no hook could ask the node whether the cluster still needs its disk
  }

  named_port {
    name = "memcache"
    port = local.ports.clients
  }

  lifecycle {
    # Google changes them for no group: Terraform would delete it, and with it all nodes at once, to make another.
    ignore_changes = [distribution_policy_zones]
  }

  depends_on = [
    google_artifact_registry_repository_iam_member.image,
    google_compute_firewall.deny,
    google_compute_firewall.nodes,
    google_project_iam_member.peers,
    google_secret_manager_secret_iam_member.cluster,
    google_secret_manager_secret_iam_member.secrets,
    google_storage_bucket_iam_member.snapshots,
  ]
}

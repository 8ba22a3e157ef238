# Everything that TestGCP validates and plans.

terraform {
  required_providers {
    google = { source = "hashicorp/google" }
  }
}

locals {
  project    = "a-project-id-of-30-characters0"
  image      = "europe-west3-docker.pkg.dev/${local.project}/images/kai:v1"
  subnetwork = "projects/${local.project}/regions/europe-west3/subnetworks/default"
  secrets = {
    for name in ["KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN", "KAI_ADMIN_READ_TOKEN"] : name => "projects/${local.project}/secrets/${name}"
  }
}

module "minimal" {
  source     = "../../gcp/examples/minimal"
  secrets    = local.secrets
  project    = local.project
  image      = local.image
  subnetwork = local.subnetwork
}

module "spot_mixed" {
  source     = "../../gcp/examples/spot-mixed"
  project    = local.project
  image      = local.image
  subnetwork = local.subnetwork
}

module "complete" {
  source            = "../../gcp/examples/complete"
  secrets           = local.secrets
  project           = local.project
  image             = local.image
  repository        = "images"
  backup_key_secret = "projects/${local.project}/secrets/backup"

  notification_channels = ["projects/${local.project}/notificationChannels/1"]
}

# Stands for any resource of the same configuration: its ID is unknown until apply.
resource "terraform_data" "later" {}

module "longest_name" {
  for_each = { new_bucket = {}, unknown_bucket = { bucket = terraform_data.later.id, create_bucket = false } }

  source       = "../../gcp"
  name         = "name-of-20-character"
  project      = local.project
  region       = "europe-west3"
  zones        = ["europe-west3-a"]
  network      = "default"
  subnetwork   = local.subnetwork
  image        = "registry.example/kai:v1"
  client_cidrs = ["10.0.0.0/8"]
  backup       = each.value
  data_disk    = { type = "hyperdisk-throughput", size = 2048 }
}

module "at_zero" {
  source       = "../../gcp-zone-affinity"
  name         = "kai"
  project      = local.project
  region       = "europe-west3"
  zones        = ["europe-west3-a"]
  network      = "default"
  subnetwork   = local.subnetwork
  image        = "registry.example/kai:v1"
  client_cidrs = ["10.0.0.0/8"]
  size         = 0
  backup       = { bucket = "snapshots-of-test" }
  secrets      = merge(local.secrets, { for name in ["KAI_AUTH_FILE", "OTEL_EXPORTER_OTLP_HEADERS"] : name => "projects/${local.project}/secrets/${name}" })
  machine_type = "n4-standard-2"
  data_disk    = { type = "hyperdisk-balanced" }
}

# All options: a dedicated network with Cloud NAT, five nodes in three zones, encrypted snapshots.

terraform {
  required_version = ">= 1.11"
  required_providers {
    google = {
      source  = "hashicorp/google"
      version = ">= 6.30, < 8.0"
    }
  }
}

variable "project" {
  description = "Project id."
  type        = string
}

variable "region" {
  description = "Region."
  type        = string
  default     = "europe-west3"
}

variable "image" {
  description = "Container image of Kai in Artifact Registry, with its tag."
  type        = string
}

variable "repository" {
  description = "Name of the Artifact Registry repository, in the same region."
  type        = string
}

variable "secrets" {
  description = "Secret Manager secrets (projects/P/secrets/S), by variable, such as KAI_ADMIN_TOKEN. Without KAI_CLUSTER_SECRET, the module generates one."
  type        = map(string)
  default     = {}
}

variable "settings" {
  description = "Additional KAI_ and OTEL_ variables."
  type        = map(string)
  default     = {}
}

variable "gossip_key_secret" {
  description = "Secret that holds KAI_GOSSIP_KEY, for a cluster that already uses one. The cluster secret also encrypts gossip."
  type        = string
  default     = null
}

variable "backup_key_secret" {
  description = "Secret that holds KAI_BACKUP_KEY. Keep a copy elsewhere: without it snapshots are lost."
  type        = string
}

variable "notification_channels" {
  description = "Cloud Monitoring notification channels that receive the cluster's alerts."
  type        = list(string)
  default     = []
}

variable "deletion_protection" {
  description = "Make terraform destroy fail. To delete the cluster and its backups, first apply with false."
  type        = bool
  default     = true
}

locals {
  cidr = "10.64.0.0/20"
}

resource "google_compute_network" "kai" {
  name                    = "kai"
  project                 = var.project
  auto_create_subnetworks = false
}

resource "google_compute_subnetwork" "kai" {
  name                     = "kai"
  project                  = var.project
  region                   = var.region
  network                  = google_compute_network.kai.id
  ip_cidr_range            = local.cidr
  private_ip_google_access = true
}

resource "google_compute_router" "kai" {
  name    = "kai"
  project = var.project
  region  = var.region
  network = google_compute_network.kai.id
}

resource "google_compute_router_nat" "kai" {
  name                               = "kai"
  project                            = var.project
  region                             = var.region
  router                             = google_compute_router.kai.name
  nat_ip_allocate_option             = "AUTO_ONLY"
  source_subnetwork_ip_ranges_to_nat = "ALL_SUBNETWORKS_ALL_IP_RANGES"
}

locals {
  secrets = merge(var.secrets, { KAI_BACKUP_KEY = var.backup_key_secret }, { for s in var.gossip_key_secret[*] : "KAI_GOSSIP_KEY" => s })
}

module "kai" {
  source = "../.."

  name              = "kai"
  project           = var.project
  region            = var.region
  zones             = [for z in ["a", "b", "c"] : "${var.region}-${z}"]
  network           = google_compute_network.kai.id
  subnetwork        = google_compute_subnetwork.kai.self_link
  image             = var.image
  artifact_registry = { location = var.region, repository = var.repository }
  size              = 5
  machine_type      = "n2-standard-4"
  client_cidrs      = [local.cidr]
  admin_cidrs       = [local.cidr]
  iap_ssh           = true
  data_disk         = { size = 200 }
  secrets           = local.secrets
  settings          = var.settings
  backup            = { interval = "30m", keep = 48 }

  notification_channels = var.notification_channels
  deletion_protection   = var.deletion_protection
}

output "endpoint" {
  description = "Address for memcache clients."
  value       = module.kai.endpoint
}

output "backup_url" {
  description = "Value of KAI_BACKUP_URL for kai backup."
  value       = module.kai.backup_url
}

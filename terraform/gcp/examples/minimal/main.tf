# Three nodes in the default network.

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

variable "image" {
  description = "Container image of Kai, with its tag."
  type        = string
}

variable "subnetwork" {
  description = "Self link of the subnetwork."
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

variable "deletion_protection" {
  description = "Make terraform destroy fail. To delete the cluster and its backups, first apply with false."
  type        = bool
  default     = true
}

module "kai" {
  source = "../.."

  name         = "kai"
  project      = var.project
  region       = "europe-west3"
  zones        = ["europe-west3-a", "europe-west3-b", "europe-west3-c"]
  network      = "default"
  subnetwork   = var.subnetwork
  image        = var.image
  secrets      = var.secrets
  settings     = var.settings
  client_cidrs = ["10.0.0.0/8"]

  # Grants read access to the repository that the image names. Null for an image outside Artifact Registry.
  artifact_registry = try(regex("^(?P<location>[a-z0-9-]+)-docker\\.pkg\\.dev/(?P<project>[^/]+)/(?P<repository>[^/]+)/", var.image), null)

  deletion_protection = var.deletion_protection
}

output "endpoint" {
  description = "Address for memcache clients."
  value       = module.kai.endpoint
}

# Three nodes in the default network.

terraform {
  required_version = ">= 1.9"
  required_providers {
    google = {
      source  = "hashicorp/google"
      version = ">= 6.0, < 8.0"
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

module "kai" {
  source = "../.."

  name         = "kai"
  project      = var.project
  region       = "europe-west3"
  zones        = ["europe-west3-a", "europe-west3-b", "europe-west3-c"]
  network      = "default"
  subnetwork   = var.subnetwork
  image        = var.image
  client_cidrs = ["10.0.0.0/8"]

  # Grants read access to the repository that the image names. Null for an image outside Artifact Registry.
  artifact_registry = try(regex("^(?P<location>[a-z0-9-]+)-docker\\.pkg\\.dev/(?P<project>[^/]+)/(?P<repository>[^/]+)/", var.image), null)
}

output "endpoint" {
  description = "Address for memcache clients."
  value       = module.kai.endpoint
}

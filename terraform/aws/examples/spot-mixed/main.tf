# Four nodes on demand in two zones, two on spot in the third: one of each record's three replicas is on spot, and a quorum never is.

terraform {
  required_version = ">= 1.11"
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.89, < 7.0"
    }
  }
}

variable "image" {
  description = "Container image of Kai, with its tag."
  type        = string
}

variable "vpc_id" {
  description = "The VPC."
  type        = string
}

variable "on_demand_subnet_ids" {
  description = "Private subnets of two zones."
  type        = list(string)
}

variable "spot_subnet_id" {
  description = "A private subnet of a third zone."
  type        = string
}

variable "client_security_group_ids" {
  description = "Security groups of the clients."
  type        = list(string)
}

variable "secrets" {
  description = "ARNs of Secrets Manager secrets, by variable, such as KAI_ADMIN_TOKEN. Without KAI_CLUSTER_SECRET, the module generates one."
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

variable "retain_volumes" {
  description = "Keep the data volumes of deleted instances whose nodes were not released. They are billed until you delete them. For a trial, set it to false from the first apply."
  type        = bool
  default     = true
}

module "kai" {
  source = "../.."

  name                      = "kai"
  image                     = var.image
  secrets                   = var.secrets
  settings                  = var.settings
  vpc_id                    = var.vpc_id
  client_security_group_ids = var.client_security_group_ids

  subnet_ids     = var.on_demand_subnet_ids
  size           = { min = 2, max = 8, desired = 4 }
  instance_types = ["m7i.large"]

  spot = {
    subnet_ids     = [var.spot_subnet_id]
    size           = { min = 1, max = 4, desired = 2 }
    instance_types = ["m7i.large", "m6i.large", "m7a.large", "m6a.large", "m5.large"]
  }

  # Continues from the bucket after a quorum has been lost for five minutes, and gives up the last seconds of writes.
  auto_recover = "5m"

  deletion_protection = var.deletion_protection
  data_volume         = { retain = var.retain_volumes, delete_released = true }
}

output "endpoint" {
  description = "Address for memcache clients."
  value       = module.kai.endpoint
}

# Three nodes in an existing VPC, one in each of three zones.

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

variable "subnet_ids" {
  description = "Three private subnets, each in a different zone."
  type        = list(string)
}

variable "client_cidrs" {
  description = "Networks of the clients."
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

  name         = "kai"
  image        = var.image
  secrets      = var.secrets
  settings     = var.settings
  vpc_id       = var.vpc_id
  subnet_ids   = var.subnet_ids
  client_cidrs = var.client_cidrs

  deletion_protection = var.deletion_protection
  data_volume         = { retain = var.retain_volumes, delete_released = true }
}

output "endpoint" {
  description = "Address for memcache clients."
  value       = module.kai.endpoint
}

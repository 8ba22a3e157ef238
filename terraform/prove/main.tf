# The temporary cluster of make prove-aws, which applies and destroys a copy of this directory.

terraform {
  required_version = ">= 1.11"
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.22.1" # the version that the tests run
    }
  }
}

variable "run" {
  description = "The run's unique name, the account and region that the user confirmed, and the image."
  type        = object({ name = string, account = string, region = string, image = string })
}

variable "secrets" {
  description = "Values of the secrets, by variable."
  type        = map(string)
  sensitive   = true
}

locals {
  name          = var.run.name
  tags          = { kai-prove = local.name }
  instance_type = "m6i.large"
}

provider "aws" {
  region              = var.run.region
  allowed_account_ids = [var.run.account]
  default_tags {
    tags = local.tags
  }
}

resource "aws_secretsmanager_secret" "kai" {
  for_each = toset(nonsensitive(keys(var.secrets)))

  name                    = "${local.name}/${each.key}"
  recovery_window_in_days = 0
}

resource "aws_secretsmanager_secret_version" "kai" {
  for_each = aws_secretsmanager_secret.kai

  secret_id                = each.value.arn
  secret_string_wo         = var.secrets[each.key]
  secret_string_wo_version = 1
}

module "kai" {
  source = "../aws"

  name                        = local.name
  image                       = var.run.image
  vpc_id                      = aws_vpc.kai.id
  subnet_ids                  = aws_route_table_association.private[*].subnet_id # waits for the NAT gateway
  s3_endpoint_route_table_ids = [aws_route_table.private.id]
  client_cidrs                = [local.cidr]
  size                        = { min = 0, max = 4, desired = 3 }
  instance_types              = [local.instance_type]
  data_volume                 = { size = 10, delete_released = true }
  secrets                     = { for name, version in aws_secretsmanager_secret_version.kai : name => version.secret_id }
  deletion_protection         = false
  tags                        = local.tags # default tags do not reach a group's instances and volumes
}

output "deployment" {
  description = "What the steps of the proof work with."
  value = {
    group    = module.kai.autoscaling_groups.main
    endpoint = module.kai.endpoint
    logs     = module.kai.log_group
    client   = aws_instance.client.id
    program  = "s3://${aws_s3_object.ledger.bucket}/${aws_s3_object.ledger.key}"
  }
}

# Everything that TestPlans plans.

locals {
  image   = "123456789012.dkr.ecr.eu-west-1.amazonaws.com/kai:v1" # not in the cluster's region
  secret  = "arn:aws:secretsmanager:eu-central-1:123456789012:secret"
  subnets = ["subnet-a", "subnet-b", "subnet-c"]
  secrets = {
    for name in ["KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN", "KAI_ADMIN_READ_TOKEN"] : name => "${local.secret}:${name}"
  }
}

module "minimal" {
  source       = "../../aws/examples/minimal"
  secrets      = local.secrets
  image        = local.image
  vpc_id       = "vpc-1"
  subnet_ids   = local.subnets
  client_cidrs = ["10.0.0.0/16"]
}

module "complete" {
  source                = "../../aws/examples/complete"
  secrets               = local.secrets
  image                 = local.image
  ecr_repository_arn    = "arn:aws:ecr:eu-west-1:123456789012:repository/kai"
  gossip_key_secret_arn = "${local.secret}:gossip-a1b2c3"
  backup_key_secret_arn = "${local.secret}:backup-a1b2c3"
  certificate_arn       = "arn:aws:acm:eu-central-1:123456789012:certificate/11111111-2222-3333-4444-555555555555"
  dns                   = { zone_id = "Z0123456789", name = "kai.example.com" }
  alarm_email           = "nobody@example.com"
  deletion_protection   = false
  retain_volumes        = false
}

module "spot_mixed" {
  source                    = "../../aws/examples/spot-mixed"
  image                     = "registry.example/kai:v1"
  vpc_id                    = "vpc-1"
  on_demand_subnet_ids      = ["subnet-a", "subnet-b"]
  spot_subnet_id            = "subnet-c"
  client_security_group_ids = ["sg-0123456789abcdef0"]
}

module "longest_name" {
  source       = "../../aws"
  name         = "a-name-of-24-characters0"
  image        = local.image
  vpc_id       = "vpc-1"
  subnet_ids   = local.subnets
  client_cidrs = ["10.0.0.0/16"]
}

# The options for clients that no example uses.
module "kai" {
  source                    = "../../aws"
  name                      = "shop"
  image                     = local.image
  vpc_id                    = "vpc-1"
  subnet_ids                = local.subnets
  client_cidrs              = ["10.0.0.0/16"]
  client_security_group_ids = ["sg-1"]
  direct_clients            = true
  proxy_protocol            = true
  zone_affinity             = true
  drain_timeout             = 120
  settings                  = { KAI_PROXY_PROTOCOL_FROM = "10.0.0.0/22" }
}

# Stands for any resource of the same configuration: its ID is unknown until apply.
resource "terraform_data" "later" {}

module "unknown_inputs" {
  source                    = "../../aws"
  name                      = "shop"
  image                     = "${terraform_data.later.id}:v1"
  vpc_id                    = terraform_data.later.id
  subnet_ids                = [terraform_data.later.id]
  client_cidrs              = [terraform_data.later.id]
  client_security_group_ids = [terraform_data.later.id]
  egress                    = { otlp = { port = 4317, security_group_id = terraform_data.later.id } }
  secrets                   = { KAI_BACKUP_KEY = terraform_data.later.id }
  dns                       = { zone_id = terraform_data.later.id, name = "kai.example.com" }
  backup                    = { bucket = terraform_data.later.id, kms_key_arn = terraform_data.later.id, create_bucket = false }
}

# Uses every branch of the startup script, with values that are known when it is planned.
module "user_data" {
  for_each = { volume = {}, instance_store = null }

  source       = "../../aws"
  name         = "shop"
  image        = local.image
  vpc_id       = "vpc-1"
  subnet_ids   = ["subnet-a", "subnet-b"]
  size         = { min = 2, max = 6, desired = 4 }
  spot         = { subnet_ids = ["subnet-c"], size = { min = 1, max = 3, desired = 2 } }
  client_cidrs = ["10.0.0.0/16"]
  backup       = { bucket = "snapshots-of-test" }
  secrets      = merge(local.secrets, { for name in ["KAI_AUTH_FILE", "OTEL_EXPORTER_OTLP_HEADERS_FILE"] : name => "${local.secret}:${name}" })
  settings     = { KAI_EXPIRATION = "true" }
  join_timeout = 300
  data_volume  = each.value
}

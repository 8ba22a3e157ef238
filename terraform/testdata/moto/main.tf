# A VPC in moto. cluster.tf adds the minimal example.

variable "moto" {
  type = string
}

provider "aws" {
  region                      = "eu-central-1"
  access_key                  = "none"
  secret_key                  = "none"
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
  s3_use_path_style           = true
  max_retries                 = 2

  endpoints {
    autoscaling    = var.moto
    cloudwatch     = var.moto
    dynamodb       = var.moto
    ec2            = var.moto
    elbv2          = var.moto
    iam            = var.moto
    kms            = var.moto
    logs           = var.moto
    s3             = var.moto
    s3control      = var.moto
    secretsmanager = var.moto
    sts            = var.moto
  }
}

resource "aws_vpc" "test" {
  cidr_block = "10.0.0.0/16"
}

resource "aws_subnet" "test" {
  count = 3

  vpc_id            = aws_vpc.test.id
  availability_zone = "eu-central-1${["a", "b", "c"][count.index]}"
  cidr_block        = "10.0.${count.index}.0/24"
}

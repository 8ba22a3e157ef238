# The cluster secret, unless the caller brings one.

locals {
  generates_secret = terraform_data.first_protection.input.generates
  secrets          = merge({ for s in aws_secretsmanager_secret.cluster : "KAI_CLUSTER_SECRET" => s.arn }, var.secrets)

  # The role keeps the description with which it was created. Earlier versions of this module had another one.
  role_description  = "Nodes of ${var.name}, protected from the start"
  began_unprotected = local.generates_secret && aws_iam_role.node.description != local.role_description
  tls_mode          = lower(coalesce(lookup(var.settings, "KAI_CLUSTER_TLS_MODE", null), "unset"))
}

# Records the first apply that could generate a secret, so that no later one creates or deletes it.
resource "terraform_data" "first_protection" {
  input = { generates = !contains(keys(var.secrets), "KAI_CLUSTER_SECRET"), tls_mode = local.tls_mode }

  lifecycle {
    ignore_changes = [input]
  }
}

resource "aws_secretsmanager_secret" "cluster" {
  count = local.generates_secret ? 1 : 0

  name_prefix = "${var.name}-kai-cluster-secret-"
  description = "KAI_CLUSTER_SECRET of ${var.name}"
  tags        = var.tags
}

resource "aws_secretsmanager_secret_version" "cluster" {
  count = local.generates_secret ? 1 : 0

  # A write-only argument enters neither the plan nor the state. uuid() reads the system's secure random source.
  secret_id                = aws_secretsmanager_secret.cluster[0].arn
  secret_string_wo         = base64sha256(join("", [uuid(), uuid(), uuid()]))
  secret_string_wo_version = 1

  lifecycle {
    ignore_changes       = all # another value would split the cluster
    replace_triggered_by = [aws_secretsmanager_secret.cluster[0].id]
  }
}

# The cluster secret, unless the caller brings one.

locals {
  generates_secret = terraform_data.first_protection.input.generates
  secrets          = merge({ for s in google_secret_manager_secret.cluster : "KAI_CLUSTER_SECRET" => "projects/${var.project}/secrets/${s.secret_id}" }, var.secrets)

  # The account keeps the description with which it was created. Earlier versions of this module had none.
  account_description = "Protected from the start"
  began_unprotected   = local.generates_secret && google_service_account.node.description != local.account_description
  tls_mode            = lower(coalesce(lookup(var.settings, "KAI_CLUSTER_TLS_MODE", null), "unset"))
}

# Records the first apply that could generate a secret, so that no later one creates or deletes it.
resource "terraform_data" "first_protection" {
  input = { generates = !contains(keys(var.secrets), "KAI_CLUSTER_SECRET"), tls_mode = local.tls_mode }

  lifecycle {
    ignore_changes = [input]
  }
}

resource "google_secret_manager_secret" "cluster" {
  count = local.generates_secret ? 1 : 0

  project   = var.project
  secret_id = "${var.name}-kai-cluster-secret"
  labels    = local.labels

  replication {
    user_managed {
      replicas {
        location = var.region
      }
    }
  }

  lifecycle {
    ignore_changes = [replication] # a change would replace the secret
  }
}

resource "google_secret_manager_secret_version" "cluster" {
  count = local.generates_secret ? 1 : 0

  # A write-only argument enters neither the plan nor the state. uuid() reads the system's secure random source.
  secret                 = google_secret_manager_secret.cluster[0].id
  secret_data_wo         = base64sha256(join("", [uuid(), uuid(), uuid()]))
  secret_data_wo_version = 1

  lifecycle {
    ignore_changes       = all # another value would split the cluster
    replace_triggered_by = [google_secret_manager_secret.cluster[0].id]
  }
}

resource "google_secret_manager_secret_iam_member" "cluster" {
  count = local.generates_secret ? 1 : 0

  secret_id = google_secret_manager_secret_version.cluster[0].secret
  role      = "roles/secretmanager.secretAccessor"
  member    = google_service_account.node.member
}

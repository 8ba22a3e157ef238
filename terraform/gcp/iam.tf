# What a node may do, and nothing else.

resource "google_service_account" "node" {
  account_id   = "${var.name}-kai-node"
  display_name = "Nodes of ${var.name}"
  description  = local.account_description
  project      = var.project

  lifecycle {
    ignore_changes = [description] # see secret.tf
  }
}

# The ID of a deleted role cannot be used from day 7 to day 37, so it includes the account's, which is never repeated.
resource "google_project_iam_custom_role" "peers" {
  role_id     = replace("${var.name}_kai_peers_${google_service_account.node.unique_id}", "-", "_")
  title       = "Kai ${var.name}: find peers"
  description = "Lists instances, to find those with the label of the cluster"
  project     = var.project
  permissions = ["compute.instances.list"]

  lifecycle {
    ignore_changes = [role_id] # earlier versions of this module used no suffix
  }
}

resource "google_project_iam_member" "peers" {
  project = var.project
  role    = google_project_iam_custom_role.peers.id
  member  = google_service_account.node.member
}

resource "google_project_iam_member" "logs" {
  project = var.project
  role    = "roles/logging.logWriter"
  member  = google_service_account.node.member
}

# Objects are read, listed, written and, by pruning, deleted; the bucket itself is not touched.
resource "google_storage_bucket_iam_member" "snapshots" {
  bucket = local.bucket
  role   = "roles/storage.objectUser"
  member = google_service_account.node.member
}

resource "google_secret_manager_secret_iam_member" "secrets" {
  for_each = var.secrets

  secret_id = each.value
  role      = "roles/secretmanager.secretAccessor"
  member    = google_service_account.node.member
}

resource "google_artifact_registry_repository_iam_member" "image" {
  count = var.artifact_registry == null ? 0 : 1

  project    = coalesce(var.artifact_registry.project, var.project)
  location   = var.artifact_registry.location
  repository = var.artifact_registry.repository
  role       = "roles/artifactregistry.reader"
  member     = google_service_account.node.member
}

# A warning only, since the repository may be public. The grant above is not derived from the image name, because the
# name may be unknown until apply.
check "image_access" {
  assert {
    condition     = var.artifact_registry != null || !strcontains(var.image, "-docker.pkg.dev/")
    error_message = "The image is in Artifact Registry. Set artifact_registry, or the instances can pull it only if it is public."
  }
}

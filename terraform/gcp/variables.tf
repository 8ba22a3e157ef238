variable "name" {
  description = "Name of the cluster, and prefix of its resource names."
  type        = string
  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,18}[a-z0-9]$", var.name))
    error_message = "name must be 2 to 20 lowercase letters, digits and hyphens, start with a letter, and not end with a hyphen."
  }
}

variable "project" {
  description = "Project ID."
  type        = string
}

variable "region" {
  description = "Region of the cluster."
  type        = string
}

variable "zones" {
  description = "Zones of the nodes. Use three to survive a zone outage. Changes after creation are ignored."
  type        = list(string)
  validation {
    condition     = length(var.zones) > 0 && length(var.zones) == length(distinct(var.zones)) && alltrue([for z in var.zones : startswith(z, "${var.region}-")])
    error_message = "zones must list at least one zone of the region, without duplicates."
  }
}

variable "network" {
  description = "Name or self link of the VPC network."
  type        = string
}

variable "subnetwork" {
  description = "Self link of a subnetwork with Private Google Access or Cloud NAT."
  type        = string
}

variable "image" {
  description = "Container image, with a tag other than latest or a digest. `make push` publishes one."
  type        = string
  validation {
    condition     = can(regex("(:[^:/]+|@sha256:[0-9a-f]{64})$", var.image)) && !endswith(var.image, ":latest")
    error_message = "image must have a digest or a tag other than latest, so that all instances run the same build."
  }
}

variable "artifact_registry" {
  description = "Repository that instances may pull from: location, repository and optionally project. Required unless the image is public."
  type        = object({ location = string, repository = string, project = optional(string) })
  default     = null
}

variable "size" {
  description = "Number of on-demand nodes. With 0 the cluster hibernates. Drain and delete instances before you lower it to any other size."
  type        = number
  default     = 3
  validation {
    condition     = var.size == 0 || var.size + try(var.spot.size, 0) >= tonumber(split(":", var.quorum)[0])
    error_message = "size plus spot.size must be at least N of quorum (N:R:W), unless size is 0."
  }
}

variable "founders" {
  description = "Number of nodes that bootstrap the cluster, and that a resume waits for. Defaults to all nodes."
  type        = number
  default     = null
  validation {
    condition     = var.founders == null ? true : var.founders >= 1
    error_message = "founders must be at least 1."
  }
}

variable "machine_type" {
  description = "Machine type of the instances (x86-64)."
  type        = string
  default     = "n2-standard-2"
}

variable "spot" {
  description = "Optional group of spot instances: zones and size. It needs its own zone, so that it never holds a quorum."
  type        = object({ zones = list(string), size = number })
  default     = null
  validation {
    condition     = var.spot == null ? true : length(var.spot.zones) > 0 && length(setintersection(var.spot.zones, var.zones)) == 0
    error_message = "spot.zones must not overlap zones, or one preemption could remove two replicas of a record."
  }
  validation {
    condition     = var.spot == null ? true : length(var.spot.zones) <= tonumber(split(":", var.quorum)[0]) - max([for i in range(2) : tonumber(split(":", var.quorum)[i + 1])]...)
    error_message = "spot.zones may list at most N - max(R, W) zones, so that a quorum survives without spot instances."
  }
}

variable "quorum" {
  description = "N:R:W: replicas per record, replies to a prepare, and acknowledgements per write. A read needs the larger of R and W. Fixed at bootstrap."
  type        = string
  default     = "3:2:2"
  validation {
    condition     = can(regex("^[1-7]:[1-7]:[1-7]$", var.quorum)) ? (tonumber(split(":", var.quorum)[1]) + tonumber(split(":", var.quorum)[2]) > tonumber(split(":", var.quorum)[0]) && tonumber(split(":", var.quorum)[2]) * 2 > tonumber(split(":", var.quorum)[0]) && max(split(":", var.quorum)...) == tonumber(split(":", var.quorum)[0])) : false
    error_message = "quorum must be N:R:W with N up to 7, R and W up to N, R+W > N and W > N/2, such as 3:2:2."
  }
}

variable "client_cidrs" {
  description = "Networks from which memcache clients may connect."
  type        = list(string)
  validation {
    condition     = length(var.client_cidrs) > 0 && alltrue([for c in var.client_cidrs : can(cidrnetmask(c)) && c != "0.0.0.0/0"])
    error_message = "client_cidrs must list at least one IPv4 network such as 10.0.0.0/16. It must not include 0.0.0.0/0, because clients are not authenticated by default."
  }
}

variable "admin_cidrs" {
  description = "Networks that may reach the admin port, 11214. List only operators and Prometheus."
  type        = list(string)
  default     = []
  validation {
    condition     = alltrue([for c in var.admin_cidrs : can(cidrnetmask(c)) && c != "0.0.0.0/0"])
    error_message = "admin_cidrs must be IPv4 networks such as 10.0.0.0/16, and must not include 0.0.0.0/0."
  }
}

variable "iap_ssh" {
  description = "Admit SSH through Identity-Aware Proxy, for gcloud compute ssh --tunnel-through-iap."
  type        = bool
  default     = false
}

variable "data_disk" {
  description = "Data disk: type and size (GB). Changes apply to new disks only. A disk outlives its instance, so retain must be true."
  type = object({
    type   = optional(string, "pd-ssd")
    size   = optional(number, 100)
    retain = optional(bool, true)
  })
  default = {}
  validation {
    condition     = var.data_disk.size >= 10
    error_message = "data_disk must have at least 10 GB."
  }
  validation {
    condition     = var.data_disk.retain
    error_message = "data_disk.retain = false could delete the only copy of a write. Remove it, and delete the disks that you no longer need as Data disks in the module's README describes."
  }
}

variable "boot_disk_type" {
  description = "Type of the boot disk. Defaults to hyperdisk-balanced if data_disk.type is that, as N4 and C4 machines require, and otherwise to pd-balanced."
  type        = string
  default     = null
}

variable "kms_key" {
  description = "Cloud KMS key for the disks and the bucket. The Compute Engine and Cloud Storage service agents need access to it."
  type        = string
  default     = null
}

variable "backup" {
  description = "Snapshots: interval and keep. To use your own bucket, set bucket. Add create_bucket = false if its name is unknown until apply."
  type = object({
    bucket        = optional(string)
    create_bucket = optional(bool)
    interval      = optional(string, "1h")
    keep          = optional(number, 24)
  })
  default = {}
  validation {
    condition     = can(regex("^([0-9]+h)?([0-9]+m)?([0-9]+s)?$", var.backup.interval)) && !can(regex("^([1-9]|[1-5][0-9])s$", var.backup.interval)) && var.backup.keep >= 1
    error_message = "backup.interval must be a duration of at least a minute, such as 30m, or 0s for manual snapshots only. backup.keep must be at least 1."
  }
  validation {
    condition     = var.backup.create_bucket == null ? true : var.backup.create_bucket == (var.backup.bucket == null)
    error_message = "Set backup.create_bucket to false only together with backup.bucket, and to true only without it."
  }
}

variable "auto_recover" {
  description = "How long a quorum or all instances must be lost before the nodes continue from the bucket by themselves, such as 5m. That gives up the writes after the last recovery point. With null they wait for an operator."
  type        = string
  default     = null
  validation {
    condition     = var.auto_recover == null || can(regex("^([0-9]+h)?([0-9]+m)?([0-9]+s)?$", var.auto_recover)) && can(regex("[1-9]", var.auto_recover))
    error_message = "auto_recover must be a duration such as 5m, or null."
  }
  validation {
    condition     = var.auto_recover == null || !can(regex("^[0hms]+$", var.backup.interval)) && can(regex("[1-9]", lookup(var.settings, "KAI_BACKUP_CONTINUOUS", "5s")))
    error_message = "auto_recover needs continuous backup: set backup.interval above 0s, and do not turn KAI_BACKUP_CONTINUOUS off in settings."
  }
}

variable "secrets" {
  description = "Secret Manager secrets (projects/P/secrets/S) for KAI_CLUSTER_SECRET, KAI_ADMIN_TOKEN, KAI_ADMIN_READ_TOKEN, KAI_BACKUP_KEY, KAI_GOSSIP_KEY, OTEL_EXPORTER_OTLP_HEADERS, and the contents of KAI_AUTH_FILE, KAI_TLS_CERT_FILE, KAI_TLS_KEY_FILE, KAI_TLS_CLIENT_CA_FILE and OTEL_EXPORTER_OTLP_HEADERS_FILE. Without KAI_CLUSTER_SECRET, the module generates one. Instances read them at startup; the values never enter the state or metadata."
  type        = map(string)
  default     = {}
  validation {
    condition = alltrue([
      for k, v in var.secrets : can(regex("^projects/[^/]+/secrets/[^/]+$", v)) && contains([
        "KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN", "KAI_ADMIN_READ_TOKEN", "KAI_BACKUP_KEY", "KAI_GOSSIP_KEY",
        "KAI_AUTH_FILE", "KAI_TLS_CERT_FILE", "KAI_TLS_KEY_FILE", "KAI_TLS_CLIENT_CA_FILE",
        "OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS_FILE",
      ], k)
    ])
    error_message = "secrets accepts only KAI_CLUSTER_SECRET, KAI_ADMIN_TOKEN, KAI_ADMIN_READ_TOKEN, KAI_BACKUP_KEY, KAI_GOSSIP_KEY, OTEL_EXPORTER_OTLP_HEADERS, and the contents of KAI_AUTH_FILE, KAI_TLS_CERT_FILE, KAI_TLS_KEY_FILE, KAI_TLS_CLIENT_CA_FILE and OTEL_EXPORTER_OTLP_HEADERS_FILE, each in the form projects/P/secrets/S."
  }
}

variable "settings" {
  description = "Additional KAI_ and OTEL_ variables; a null value omits one. KAI_HIBERNATE=false and KAI_BACKUP_CONTINUOUS=0 turn off hibernation and continuous backup. Without KAI_MEMORY_LIMIT, Kai uses three quarters of the memory, and KAI_CACHE_BYTES defaults to one quarter."
  type        = map(string)
  default     = {}
  validation {
    condition     = alltrue([for k, v in var.settings : can(regex("^(KAI|OTEL)_[A-Z_]+$", k)) && !can(regex("[\r\n]", v))])
    error_message = "settings accepts only KAI_ and OTEL_ variables with single-line values."
  }
  validation {
    condition = length(setintersection(keys(var.settings), ["KAI_CLUSTER", "KAI_DISCOVERY", "KAI_BOOTSTRAP_EXPECT", "KAI_QUORUM", "KAI_ZONE", "KAI_DRAIN_TIMEOUT",
    "KAI_BACKUP_URL", "KAI_BACKUP_INTERVAL", "KAI_BACKUP_KEEP", "KAI_BACKUP_KEY", "KAI_GOSSIP_KEY", "KAI_LISTEN", "KAI_PEER_LISTEN", "KAI_GOSSIP_LISTEN", "KAI_ADMIN_LISTEN", "KAI_DATA_DIR"])) == 0
    error_message = "settings must not override the cluster name, discovery, bootstrap size, quorum, zone, drain timeout, ports, data directory or backups. Use the module's variables, and put keys in secrets."
  }
  validation {
    condition     = length(setintersection(keys(var.settings), ["KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN", "KAI_ADMIN_READ_TOKEN"])) == 0
    error_message = "settings are readable in the state and in instance metadata. Put the cluster secret and the admin tokens in secrets."
  }
}

variable "notification_channels" {
  description = "Cloud Monitoring notification channels (projects/P/notificationChannels/N) that receive alerts. Without one, no alerting policy is created."
  type        = list(string)
  default     = []
}

variable "global_access" {
  description = "Allow clients in other regions of the network to connect."
  type        = bool
  default     = false
}

variable "deletion_protection" {
  description = "Make terraform destroy fail, and protect a bucket that holds snapshots. To delete the cluster, first apply with false."
  type        = bool
  default     = true
}

variable "labels" {
  description = "Labels to add to the resources."
  type        = map(string)
  default     = {}
}

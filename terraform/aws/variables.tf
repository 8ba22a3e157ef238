variable "name" {
  description = "Name of the cluster, and prefix of its resource names."
  type        = string
  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,22}[a-z0-9]$", var.name))
    error_message = "name must be 2 to 24 lowercase letters, digits and hyphens, start with a letter, and not end with a hyphen."
  }
}

variable "image" {
  description = "Container image, with a tag other than latest or a digest. `make push` publishes one."
  type        = string
  validation {
    condition     = can(regex("(:[^:/]+|@sha256:[0-9a-f]{64})$", var.image)) && !endswith(var.image, ":latest")
    error_message = "image must have a digest or a tag other than latest, so that all instances run the same build."
  }
}

variable "ecr_repository_arn" {
  description = "ECR repository that instances may pull from. By default it is derived from image."
  type        = string
  default     = null
}

variable "vpc_id" {
  description = "VPC of the cluster."
  type        = string
}

variable "subnet_ids" {
  description = "Private subnets, one per zone. Use three to survive a zone outage."
  type        = list(string)
  validation {
    condition     = length(var.subnet_ids) > 0 && length(var.subnet_ids) == length(distinct(var.subnet_ids))
    error_message = "subnet_ids must list at least one subnet, without duplicates."
  }
}

variable "size" {
  description = "Number of on-demand nodes: min, max and desired. desired applies only when the group is created. With min = 0 the cluster can scale to zero."
  type        = object({ min = number, max = number, desired = number })
  default     = { min = 3, max = 9, desired = 3 }
  validation {
    condition     = var.size.min <= var.size.desired && var.size.desired <= var.size.max
    error_message = "size must have min <= desired <= max."
  }
  validation {
    condition     = var.size.desired == 0 || (var.size.min == 0 ? var.size.desired + try(var.spot.size.desired, 0) : var.size.min + try(var.spot.size.min, 0)) >= tonumber(split(":", var.quorum)[0])
    error_message = "size.min plus spot.size.min must be at least N of quorum (N:R:W). For a cluster that may scale to zero, set min to 0, and desired to 0 or at least N."
  }
}

variable "founders" {
  description = "Number of nodes that bootstrap the cluster, and that a resume waits for. Defaults to the desired size at creation, or N if that is 0. Changing it replaces the instances."
  type        = number
  default     = null
  validation {
    condition     = var.founders == null ? true : var.founders >= 1 && var.founders <= var.size.max + try(var.spot.size.max, 0)
    error_message = "founders must be between 1 and the maximum number of nodes, or the cluster can never bootstrap."
  }
}

variable "instance_types" {
  description = "Instance types of one architecture, in order of preference. Spot instances are chosen by price and capacity."
  type        = list(string)
  default     = ["m7i.large"]
  validation {
    condition     = length(var.instance_types) > 0
    error_message = "instance_types must list at least one type."
  }
}

variable "architecture" {
  description = "Architecture of the instance types: x86_64 or arm64."
  type        = string
  default     = "x86_64"
  validation {
    condition     = contains(["x86_64", "arm64"], var.architecture)
    error_message = "architecture must be x86_64 or arm64."
  }
}

variable "ami_id" {
  description = "AMI with systemd, dnf, the AWS CLI and xfsprogs. Defaults to the latest Amazon Linux 2023 at each launch."
  type        = string
  default     = null
}

variable "spot" {
  description = "Optional group of spot instances: subnet_ids, size and instance_types. It needs its own zone, so that it never holds a quorum."
  type = object({
    subnet_ids     = list(string)
    size           = object({ min = number, max = number, desired = number })
    instance_types = optional(list(string))
  })
  default = null
  validation {
    condition     = var.spot == null ? true : length(var.spot.subnet_ids) > 0 && length(setintersection(var.spot.subnet_ids, var.subnet_ids)) == 0
    error_message = "spot.subnet_ids must be in zones that subnet_ids does not use, or one interruption could remove two replicas of a record."
  }
  validation {
    condition     = var.spot == null ? true : length(var.spot.subnet_ids) <= tonumber(split(":", var.quorum)[0]) - max([for i in range(2) : tonumber(split(":", var.quorum)[i + 1])]...)
    error_message = "spot.subnet_ids may list at most N - max(R, W) subnets, so that a quorum survives without spot instances."
  }
  validation {
    condition     = var.spot == null ? true : var.spot.size.min <= var.spot.size.desired && var.spot.size.desired <= var.spot.size.max
    error_message = "spot.size must have min <= desired <= max."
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
  default     = []
  validation {
    condition     = alltrue([for c in var.client_cidrs : can(cidrnetmask(c))])
    error_message = "client_cidrs must be IPv4 networks such as 10.0.0.0/16."
  }
  validation {
    condition     = !contains(var.client_cidrs, "0.0.0.0/0")
    error_message = "client_cidrs must not include 0.0.0.0/0, because clients are not authenticated by default."
  }
  validation {
    condition     = length(var.client_cidrs) + length(var.client_security_group_ids) > 0
    error_message = "Set client_cidrs or client_security_group_ids, or no client can connect."
  }
}

variable "client_security_group_ids" {
  description = "Security groups whose members may connect as memcache clients."
  type        = list(string)
  default     = []
}

variable "direct_clients" {
  description = "Also admit clients to port 11211 of the nodes, as ElastiCache auto discovery requires."
  type        = bool
  default     = false
  validation {
    condition     = !var.direct_clients || var.tls_certificate_arn == null
    error_message = "direct_clients would bypass the load balancer's TLS. Remove tls_certificate_arn, and put KAI_TLS_CERT_FILE and KAI_TLS_KEY_FILE in secrets."
  }
}

variable "proxy_protocol" {
  description = "Make the load balancer send clients' addresses in a PROXY header. Every node must already run with KAI_PROXY_PROTOCOL_FROM in settings."
  type        = bool
  default     = false
  validation {
    condition     = !var.proxy_protocol || try(trimspace(var.settings["KAI_PROXY_PROTOCOL_FROM"]), "") != ""
    error_message = "proxy_protocol requires settings.KAI_PROXY_PROTOCOL_FROM to list the networks of the subnets. In a running cluster, apply that first and let the instance refresh finish."
  }
}

variable "zone_affinity" {
  description = "Connect clients to nodes in their own zone. If a zone loses its last ready node, its clients fail over through DNS."
  type        = bool
  default     = false
  nullable    = false
  validation {
    # drain_timeout limits KAI_SHUTDOWN_DELAY, which must outlast the health checks and the DNS record's 60 seconds.
    condition     = !var.zone_affinity || var.drain_timeout >= 120
    error_message = "With zone_affinity, a stopping node must serve until DNS has moved its clients. Set drain_timeout to at least 120."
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

variable "egress" {
  description = "Additional outbound TCP rules of the nodes, by name: port, and either cidr or security_group_id. Port 443 is always open."
  type        = map(object({ port = number, cidr = optional(string), security_group_id = optional(string) }))
  default     = {}
  validation {
    condition = alltrue([
      for rule in values(var.egress) : rule.port >= 1 && rule.port <= 65535 && (
        rule.cidr == null ? rule.security_group_id != null : rule.security_group_id == null && can(cidrnetmask(rule.cidr))
      )
    ])
    error_message = "Each rule in egress needs a port from 1 to 65535, and either a security_group_id or a cidr such as 10.0.0.0/16."
  }
}

variable "tls_certificate_arn" {
  description = "ACM certificate with which the load balancer terminates TLS on port 11211. Traffic to the nodes stays unencrypted."
  type        = string
  default     = null
}

variable "dns" {
  description = "Route 53 record for the load balancer: zone_id and name."
  type        = object({ zone_id = string, name = string })
  default     = null
}

variable "data_volume" {
  description = "gp3 data volume: size (GiB), iops, throughput (MB/s); retain, which keeps it when an on-demand instance terminates; and delete_released, which deletes it all the same if its node has found that the cluster does not need it. Null uses the instance store."
  type = object({
    size            = optional(number, 100)
    iops            = optional(number, 3000)
    throughput      = optional(number, 125)
    retain          = optional(bool, true)
    delete_released = optional(bool, false)
  })
  default = {}
  validation {
    condition     = var.data_volume == null ? true : var.data_volume.size >= 10 && var.data_volume.iops >= 3000 && var.data_volume.throughput >= 125
    error_message = "data_volume needs at least 10 GiB, 3000 IOPS and 125 MB/s."
  }
}

variable "ebs_kms_key_arn" {
  description = "KMS key for EBS, if not the account default. Its policy must allow the Auto Scaling service-linked role."
  type        = string
  default     = null
}

variable "backup" {
  description = "Snapshots: interval and keep. To use your own bucket, set bucket and, if it has one, kms_key_arn. Add create_bucket = false if its name is unknown until apply."
  type = object({
    bucket        = optional(string)
    kms_key_arn   = optional(string)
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
    condition     = !(var.backup.bucket == null && var.backup.kms_key_arn != null)
    error_message = "backup.kms_key_arn requires backup.bucket. A bucket that the module creates gets its own key."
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
  description = "Secrets Manager ARNs for KAI_CLUSTER_SECRET, KAI_ADMIN_TOKEN, KAI_ADMIN_READ_TOKEN, KAI_BACKUP_KEY, KAI_GOSSIP_KEY, OTEL_EXPORTER_OTLP_HEADERS, and the contents of KAI_AUTH_FILE, KAI_TLS_CERT_FILE, KAI_TLS_KEY_FILE, KAI_TLS_CLIENT_CA_FILE and OTEL_EXPORTER_OTLP_HEADERS_FILE. Without KAI_CLUSTER_SECRET, the module generates one. Instances read them at startup; the values never enter the state or user data."
  type        = map(string)
  default     = {}
  validation {
    condition = alltrue([
      for k, v in var.secrets : can(regex("^arn:[a-z-]+:secretsmanager:[a-z0-9-]+:[0-9]+:secret:", v)) && contains([
        "KAI_CLUSTER_SECRET", "KAI_ADMIN_TOKEN", "KAI_ADMIN_READ_TOKEN", "KAI_BACKUP_KEY", "KAI_GOSSIP_KEY",
        "KAI_AUTH_FILE", "KAI_TLS_CERT_FILE", "KAI_TLS_KEY_FILE", "KAI_TLS_CLIENT_CA_FILE",
        "OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS_FILE",
      ], k)
    ])
    error_message = "secrets accepts only KAI_CLUSTER_SECRET, KAI_ADMIN_TOKEN, KAI_ADMIN_READ_TOKEN, KAI_BACKUP_KEY, KAI_GOSSIP_KEY, OTEL_EXPORTER_OTLP_HEADERS, and the contents of KAI_AUTH_FILE, KAI_TLS_CERT_FILE, KAI_TLS_KEY_FILE, KAI_TLS_CLIENT_CA_FILE and OTEL_EXPORTER_OTLP_HEADERS_FILE, each set to a Secrets Manager ARN."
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

variable "drain_timeout" {
  description = "Seconds that a terminating node has to hand over its partitions. At most 100 on spot instances."
  type        = number
  default     = 900
  validation {
    condition     = var.drain_timeout >= 60 && var.drain_timeout <= 7200
    error_message = "drain_timeout must be from 60 to 7200 seconds."
  }
}

variable "join_timeout" {
  description = "Seconds after which an instance is abandoned if it is neither ready nor receiving data."
  type        = number
  default     = 1800
  validation {
    condition     = var.join_timeout >= 300 && var.join_timeout <= 7200
    error_message = "join_timeout must be from 300 to 7200 seconds."
  }
}

variable "scale_out_cpu" {
  description = "Average CPU percentage above which on-demand nodes are added. The policy never removes nodes."
  type        = number
  default     = null
  validation {
    condition     = var.scale_out_cpu == null ? true : var.scale_out_cpu >= 20 && var.scale_out_cpu <= 90
    error_message = "scale_out_cpu must be from 20 to 90 percent."
  }
}

variable "alarm_topic_arns" {
  description = "SNS topics that receive alarm notifications."
  type        = list(string)
  default     = []
}

variable "log_retention_days" {
  description = "Retention of logs in CloudWatch, in days."
  type        = number
  default     = 30
  validation {
    condition     = contains([1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365], var.log_retention_days)
    error_message = "log_retention_days must be 1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180 or 365."
  }
}

variable "s3_endpoint_route_table_ids" {
  description = "Route tables that get an S3 gateway endpoint, so that snapshots bypass the NAT. Leave empty if the VPC has one."
  type        = list(string)
  default     = []
}

variable "ssm" {
  description = "Allow operators to log in through Session Manager. There is no SSH access."
  type        = bool
  default     = true
}

variable "permissions_boundary" {
  description = "ARN of a permissions boundary for the instance role."
  type        = string
  default     = null
}

variable "deletion_protection" {
  description = "Prevent Terraform from deleting the cluster. To delete it, first apply with false."
  type        = bool
  default     = true
}

variable "tags" {
  description = "Tags to add to the resources."
  type        = map(string)
  default     = {}
}

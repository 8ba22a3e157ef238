# Required, with a tag of its own for each build: registry.example/kai:v1
image: ""
# Names of Secrets with registry credentials.
imagePullSecrets: []
# The name of the cluster and of its objects. The default is the release's name.
nameOverride: ""

# The number of nodes: at least N of the quorum, or 0.
replicas: 3
# N:R:W. It cannot change after the installation.
quorum: "3:2:2"
# Runs a Job before each upgrade and rollback that drains the pods which it would remove.
drainOnScaleIn: true
# Runs a Job after each upgrade and rollback that replaces the outdated pods: broken ones at once, others in turn.
rolloutOnUpgrade: true
# The time after which each of these Jobs fails. Give Helm a --timeout that is at least as long.
hookTimeoutSeconds: 1800
# The image of these Jobs, if not the nodes'.
hookImage: ""

secret:
  # The Secret whose keys become variables of the nodes. The default is the name of the cluster.
  name: ""
  # Generates the cluster secret and both admin tokens at installation, unless the Secret exists.
  # Tools that render the chart without the cluster, such as Argo CD, generate nothing: create the Secret yourself.
  create: true
# Names of further Secrets, such as certificates and users. Each is mounted at /etc/kai/NAME.
mountSecrets: []

# Further variables, except secrets and those that other values set.
settings:
  # Makes an empty cluster secret an error.
  KAI_CLUSTER_TLS_MODE: require
  # Leaves time for a volume to attach to another machine.
  KAI_REPLACE_AFTER: 15m

storage:
  # Neither can change after the installation. An empty class selects the default class.
  size: 50Gi
  className: ""
# The memory request is also the node's KAI_MEMORY_LIMIT, which must be at least 128Mi.
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 4Gi }
# The time in which a stopping pod finishes its requests and, if all pods stop, hibernates.
terminationGracePeriodSeconds: 120

zones:
  # Limits the pods to these zones. An empty list allows all.
  names: []
  # Leaves a pod Pending if it would spread the pods unevenly over the zones.
  strict: false
# Gives every pod its own worker node. Set this to false only for a trial.
onePodPerMachine: true
# The nodes' affinity. The rules of zones.names and onePodPerMachine are added to it.
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# For example, the cloud's annotation for workload identity, which gives access to the bucket.
serviceAccountAnnotations: {}
# An existing ServiceAccount for the nodes, drills and restores. Empty creates one.
serviceAccountName: ""

# The clients' one address. Add those outside the namespace to networkPolicy.clients.
service:
  # ClusterIP, NodePort or LoadBalancer. Empty means ClusterIP.
  type: ""
  # For example, the cloud's annotation that keeps a load balancer off the internet.
  annotations: {}
  # Connects clients to pods in their own zone while one of those is ready. Needs Kubernetes 1.31 or later.
  zoneAffinity: false

backup:
  # s3://BUCKET?region=REGION&prefix=DIR/ or gs://BUCKET?prefix=DIR/. Empty disables backups.
  url: ""
  # The time between uploads of changed records. Empty means 5s, and 0s disables continuous backup.
  continuous: ""
  # How long a quorum or all pods must be lost before the others continue from the bucket, such as 5m. That gives up the
  # last writes even if the volumes are intact: see docs/disaster-recovery.md. Empty waits for an operator.
  autoRecover: ""
  # With a bucket, saves the cluster in it when all pods stop, so that pods with empty volumes can resume it.
  hibernate: true
  # Restores the newest backup into a temporary volume of storage.size, and compares every key.
  drill:
    enabled: false
    schedule: "17 3 * * 0" # in UTC
  # Flags of kai backup restore. They produce a Job, and are accepted only by helm template.
  restoreArgs: []

serviceMonitor:
  # Needs the Prometheus Operator, and KAI_ADMIN_READ_TOKEN in the Secret.
  enabled: false
  interval: 15s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}
  # Used if the admin port serves HTTPS.
  tlsConfig: {}

prometheusRule:
  # Installs Kai's alerts for the Prometheus Operator. They cover every cluster, so enable them in one release only.
  enabled: false
  # The labels by which your Prometheus selects PrometheusRules.
  labels: {}

networkPolicy:
  enabled: true
  # NetworkPolicy peers that may reach the memcache port. The default is every pod of the namespace.
  clients:
    - podSelector: {}
  # The namespace whose pods may reach the admin port.
  monitoringNamespace: monitoring

// Package config parses and validates a node's settings, which are KAI_* environment variables.
package config

import (
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/frontend/memcache"
)

// Config holds a node's settings. Load builds one from an environment; a Config built by hand must satisfy the
// same checks.
//
// A field's tags are the only declaration of its setting. `kai config`, error messages, the comparison of nodes in
// `kai doctor`, docs/reference/configuration.md and the Helm chart's list of variables follow from them:
//
//   - agree: whether nodes must agree on the setting; see Agreement
//   - topic: its table in testdata/reference.tmpl
//   - means: what it does
//   - want: its valid values
//
// After a change, run `make docs manifests`.
type Config struct {
	// Listen defaults to loopback because TLS and authentication are off by default.
	Listen ListenAddr `env:"KAI_LISTEN" envDefault:"127.0.0.1:11211" agree:"no" topic:"common" means:"Address for memcache clients: TCP, a Unix socket, or one of each" want:"ip:port, such as 127.0.0.1:11211, or :11211 for all interfaces; or unix:PATH; or both, with a comma between them"`

	SocketMode SocketMode `env:"KAI_SOCKET_MODE" envDefault:"0660" agree:"no" topic:"clients" means:"Permissions of the Unix socket in KAI_LISTEN; the default admits the node's user and group" want:"an octal mode from 0600 to 0777, in quotes in YAML"`

	PeerListen ListenAddr `env:"KAI_PEER_LISTEN" envDefault:"127.0.0.1:11212" agree:"no" topic:"common" means:"Address for replication traffic from other nodes (TCP)" want:"ip:port, such as 127.0.0.1:11212"`

	GossipListen ListenAddr `env:"KAI_GOSSIP_LISTEN" envDefault:"127.0.0.1:11213" agree:"no" topic:"common" means:"Address for membership gossip (TCP and UDP)" want:"ip:port, such as 127.0.0.1:11213"`

	AdminListen ListenAddr `env:"KAI_ADMIN_LISTEN" envDefault:"127.0.0.1:11214" agree:"no" topic:"common" means:"Address for health checks, status, metrics and the console (HTTP)" want:"ip:port, such as 127.0.0.1:11214"`

	// Advertise is derived by Load or ResolveAdvertise when it is not set.
	Advertise string `env:"KAI_ADVERTISE" agree:"no" topic:"cluster" means:"Host at which other nodes reach this node; by default the listen address or the first private interface address, avoiding container bridges" want:"an IP address or a host name, without a port"`

	DataDir string `env:"KAI_DATA_DIR" envDefault:"./data" agree:"no" topic:"common" means:"Directory for records and the node's identity; an empty directory starts a new node" want:"a directory path"`

	Cluster string `env:"KAI_CLUSTER" envDefault:"kai" agree:"fixed" topic:"cluster" means:"Cluster name" want:"1 to 64 letters, digits, dots, dashes and underscores"`

	Discovery string `env:"KAI_DISCOVERY" agree:"no" topic:"common" means:"Sources of peers' gossip addresses: a host list, static:, dns:, file:, aws: or gce:" want:"one or more discovery sources, such as static:10.0.0.1:11213,10.0.0.2:11213"`

	// BootstrapExpect is ignored once the data directory belongs to a cluster.
	BootstrapExpect int `env:"KAI_BOOTSTRAP_EXPECT" envDefault:"1" agree:"bootstrap" topic:"common" means:"Number of nodes that bootstrap a new cluster together" want:"a number from 1 to 256, the same on all initial nodes"`

	// RequireData does not affect a node that joins a cluster, or resumes one from the bucket.
	RequireData bool `env:"KAI_REQUIRE_DATA" envDefault:"false" agree:"no" topic:"common" means:"Never bootstrap an empty cluster; set it once the cluster exists, so that a missing mount or a wrong prefix cannot look like a new store" want:"true or false"`

	HoldClusterVersion int `env:"KAI_HOLD_CLUSTER_VERSION" envDefault:"0" agree:"no" topic:"cluster" means:"Cluster version above which this node does not let the cluster rise, so that a downgrade stays possible; 0 lets it rise once all nodes are upgraded" want:"0, or a cluster version from 6 to 255"`

	Quorum ring.Quorum `env:"KAI_QUORUM" envDefault:"3:2:2" agree:"fixed" topic:"cluster" means:"N:R:W, the replicas per record, the read quorum and the write quorum; a read needs the larger of R and W; fixed at bootstrap" want:"N:R:W with R+W>N and W>N/2, such as 3:2:2"`

	Partitions int `env:"KAI_PARTITIONS" envDefault:"1024" agree:"fixed" topic:"cluster" means:"Number of partitions; the default suits up to 100 nodes; fixed at bootstrap" want:"a power of two from 1 to 65536"`

	VNodes int `env:"KAI_VNODES" envDefault:"128" agree:"fixed" topic:"cluster" means:"Positions per node on the hash ring; fixed at bootstrap" want:"a number from 1 to 4096"`

	Zone string `env:"KAI_ZONE" agree:"no" topic:"cluster" means:"Failure domain; replicas spread across zones once every node has one; detected with aws: and gce: discovery" want:"up to 64 letters, digits, dots, dashes and underscores"`

	Weight ring.Weight `env:"KAI_WEIGHT" envDefault:"1.0" agree:"no" topic:"cluster" means:"Share of the data that this node holds, relative to other nodes" want:"a number from 0.1 to 10"`

	// With DurabilityInterval, a simultaneous power loss on W machines can lose the latest writes.
	Durability Durability `env:"KAI_DURABILITY" envDefault:"always" agree:"value" topic:"storage" means:"Whether writes are synced to disk before they are acknowledged (always) or shortly after (interval)" want:"always or interval"`

	TraceSlow time.Duration `env:"KAI_TRACE_SLOW" envDefault:"100ms" agree:"no" topic:"telemetry" means:"Requests that take at least this long are recorded for kai trace slow; 0 disables all request recording" want:"0, or a duration from 100us to 1m"`

	TraceRatio float64 `env:"KAI_TRACE_RATIO" envDefault:"0" agree:"no" topic:"telemetry" means:"Fraction of requests to record and export in addition to slow, failed, diverged and hinted ones; if unset, OTEL_TRACES_SAMPLER decides, or 4 a second are sampled" want:"a number from 0 to 1, or a percentage"`

	RequestTimeout time.Duration `env:"KAI_REQUEST_TIMEOUT" envDefault:"2s" agree:"value" topic:"clients" means:"Time limit for one client request. While its quorum is alive but slow, it gets up to four times that in addition, and at most 7 s" want:"a duration from 10ms to 1m"`

	ReplaceAfter time.Duration `env:"KAI_REPLACE_AFTER" envDefault:"2m" agree:"value" topic:"scaling" means:"How long a node may be down before other nodes take over its partitions" want:"a duration from 1s to 24h"`

	TransferRate Bytes `env:"KAI_TRANSFER_RATE" envDefault:"64MiB" agree:"no" topic:"scaling" means:"Maximum bytes per second that a node sends and receives for partition transfers; see also KAI_LATENCY_BUDGET" want:"a rate from 1MiB to 1TiB"`

	LatencyBudget time.Duration `env:"KAI_LATENCY_BUDGET" envDefault:"10ms" agree:"no" topic:"scaling" means:"99th percentile of get latency above which rebalancing and snapshots slow down, if that lowers it; with 0 they slow down when it rises above its idle value" want:"0, or a duration from 100us to 1m"`

	// A mutation that is retried after its own effect was purged reports an unknown outcome.
	PurgeAfter time.Duration `env:"KAI_PURGE_AFTER" envDefault:"10m" agree:"value" topic:"storage" means:"Minimum age at which tombstones and expired records are purged, if all replicas are up; 0 disables purging" want:"a duration from 0 to 365d"`

	DrainTimeout time.Duration `env:"KAI_DRAIN_TIMEOUT" envDefault:"5m" agree:"no" topic:"scaling" means:"Time for a stopping node to hand over its partitions and, if its stop ends a quorum, take a final snapshot; 0 skips both, except what a hibernation needs" want:"a duration from 0 to 24h"`

	Hibernate bool `env:"KAI_HIBERNATE" agree:"value" topic:"scaling" means:"When orderly stops end the last quorum, save the cluster in the bucket so that empty nodes or the old ones resume it without a command; on by default with KAI_BACKUP_URL" want:"true or false"`

	IdleStop time.Duration `env:"KAI_IDLE_STOP" envDefault:"0s" agree:"no" topic:"scaling" means:"Time without a client command after which a node stops in order and exits with 0; only for a cluster of one node; 0 keeps it running" want:"0, or a duration from 1s to 365d"`

	KeepAwake KeepAwake `env:"KAI_KEEP_AWAKE" envDefault:"requests" agree:"no" topic:"scaling" means:"What prevents the stop after KAI_IDLE_STOP: only commands (requests), or open client connections too (connections)" want:"requests or connections"`

	ShutdownDelay time.Duration `env:"KAI_SHUTDOWN_DELAY" envDefault:"0s" agree:"no" topic:"scaling" means:"Minimum time, including the drain, that a stopping node keeps serving while /readyz fails, for load balancers to react" want:"a duration from 0 to 1h"`

	Moves int `env:"KAI_MOVES" envDefault:"8" agree:"no" topic:"scaling" means:"Maximum number of concurrent partition moves" want:"a number from 1 to 1000"`

	// MaxValueBytes applies to this node's clients. Its replicas accept any value up to ValueLimit.
	MaxValueBytes Bytes `env:"KAI_MAX_VALUE_BYTES" envDefault:"1048576" agree:"value" topic:"clients" means:"Largest value that clients may store through this node" want:"a size from 1 byte to 64MiB"`

	MaxConnections int `env:"KAI_MAX_CONNECTIONS" envDefault:"4096" agree:"no" topic:"clients" means:"Maximum number of client connections" want:"a number from 1 to 1000000"`

	ProxyProtocolFrom Ranges `env:"KAI_PROXY_PROTOCOL_FROM" agree:"no" topic:"clients" means:"Load balancers whose connections to the client and admin ports may start with a PROXY protocol header, version 1 or 2; empty disables the protocol" want:"comma-separated IP addresses or CIDR ranges, such as 10.0.0.0/16"`

	TLSCertFile string `env:"KAI_TLS_CERT_FILE" agree:"presence" topic:"client-security" means:"Certificate chain with which the client port serves TLS; reloaded when it changes" want:"the path of a PEM file"`

	TLSKeyFile string `env:"KAI_TLS_KEY_FILE" agree:"no" topic:"client-security" means:"Private key of KAI_TLS_CERT_FILE" want:"the path of a PEM file"`

	TLSMode Requirement `env:"KAI_TLS_MODE" agree:"value" topic:"client-security" means:"With optional, the client port serves plaintext beside TLS while clients migrate; if unset, a certificate makes TLS required" want:"required or optional"`

	TLSClientCAFile string `env:"KAI_TLS_CLIENT_CA_FILE" agree:"presence" topic:"client-security" means:"Certificate authorities that issue clients' certificates; reloaded when it changes" want:"the path of a PEM file"`

	TLSClientCertMode Requirement `env:"KAI_TLS_CLIENT_CERT_MODE" agree:"value" topic:"client-security" means:"With optional, a TLS client may present no certificate; if unset, KAI_TLS_CLIENT_CA_FILE makes one required" want:"required or optional"`

	AuthFile string `env:"KAI_AUTH_FILE" agree:"contents" topic:"client-security" means:"Users of the client port, as USER:PASSWORD lines, and their restrictions; reloaded when it changes" want:"the path of a text file"`

	AuthMode Requirement `env:"KAI_AUTH_MODE" agree:"value" topic:"client-security" means:"With optional, clients that do not authenticate keep full access while they migrate; if unset, KAI_AUTH_FILE makes authentication required" want:"required or optional"`

	CLIAuth Withheld `env:"KAI_CLI_AUTH" agree:"no" topic:"client-security" means:"USER:PASSWORD with which kai get and the other commands that use the client port authenticate" want:"USER:PASSWORD"`

	CLIAuthFile string `env:"KAI_CLI_AUTH_FILE" agree:"no" topic:"client-security" means:"File that contains KAI_CLI_AUTH" want:"the path of a file with one USER:PASSWORD line"`

	CLITLSCAFile string `env:"KAI_CLI_TLS_CA_FILE" agree:"no" topic:"client-security" means:"Certificate authorities that those commands trust for client ports, instead of the system's; makes them use TLS" want:"the path of a PEM file"`

	CLITLSName string `env:"KAI_CLI_TLS_NAME" agree:"no" topic:"client-security" means:"Name that those commands accept in the certificate of a client port, besides the host that they dial; makes them use TLS" want:"a DNS name, such as kai.internal"`

	CLITLSCertFile string `env:"KAI_CLI_TLS_CERT_FILE" agree:"no" topic:"client-security" means:"Client certificate that those commands present; makes them use TLS" want:"the path of a PEM file"`

	CLITLSKeyFile string `env:"KAI_CLI_TLS_KEY_FILE" agree:"no" topic:"client-security" means:"Private key of KAI_CLI_TLS_CERT_FILE" want:"the path of a PEM file"`

	PipelineOrder memcache.Order `env:"KAI_PIPELINE_ORDER" envDefault:"batch" agree:"value" topic:"clients" means:"Order of pipelined commands: connection order except for the reads of a batch (batch), without exception (strict), or per key only (key)" want:"batch, strict or key"`

	Reads Reads `env:"KAI_READS" envDefault:"quorum" agree:"value" topic:"clients" means:"Whether retrievals are linearizable (quorum), or come from the nearest replica and may be out of date (nearest); a rule in KAI_AUTH_FILE overrides it for one user" want:"quorum or nearest"`

	Errors Errors `env:"KAI_ERRORS" envDefault:"reply" agree:"value" topic:"clients" means:"Whether a command that cannot be carried out gets SERVER_ERROR (reply), or closes its connection, for libraries that take that error for a miss (close); a rule in KAI_AUTH_FILE overrides it for one user" want:"reply or close"`

	Stats Stats `env:"KAI_STATS" envDefault:"full" agree:"no" topic:"clients" means:"Whether the stats command has all of Kai's own lines (full), or fits into the 4 KiB that collectd reads (short)" want:"full or short"`

	MemoryLimit Bytes `env:"KAI_MEMORY_LIMIT" envDefault:"0" agree:"no" topic:"storage" means:"Memory for the whole node, divided among cache, write buffer, compaction and requests; 0 means the cgroup's limit, or three quarters of the machine's memory" want:"0, or a size from 128MiB to 16TiB, such as 2GiB; at least 256MiB for production"`

	// CacheBytes follows the memory budget unless CacheIsSet.
	CacheBytes Bytes `env:"KAI_CACHE_BYTES" envDefault:"256MiB" agree:"no" topic:"storage" means:"Memory for the record cache; 0 disables it. If unset, the cache takes a quarter of KAI_MEMORY_LIMIT (256MiB at 1GiB), or less below 1GiB, and the node logs its size at start-up" want:"0, or a size up to 1TiB, such as 256MiB"`

	BackupURL string `env:"KAI_BACKUP_URL" agree:"value" topic:"common" means:"Bucket for snapshots, the same on all nodes; empty disables backups" want:"s3://BUCKET?region=REGION&prefix=DIR/, gs://BUCKET?prefix=DIR/ or file:///PATH"`

	BackupInterval time.Duration `env:"KAI_BACKUP_INTERVAL" envDefault:"1h" agree:"value" topic:"backups" means:"Time between snapshots; 0 disables scheduled snapshots" want:"0, or a duration from 1m to 365d"`

	BackupContinuous time.Duration `env:"KAI_BACKUP_CONTINUOUS" agree:"value" topic:"backups" means:"Time between uploads of changed records, for recovery to the last seconds and point-in-time restore; the same on all nodes; 5s by default with KAI_BACKUP_URL and scheduled snapshots; 0 disables continuous backup" want:"0, or a duration from 100ms to 5m"`

	AutoRecover time.Duration `env:"KAI_AUTO_RECOVER" envDefault:"0s" agree:"value" topic:"backups" means:"How long a quorum or the whole cluster must be lost before the nodes continue from the bucket by themselves, giving up the writes after the last recovery point; below 90s counts as 90s; needs continuous backup; 0 waits for an operator" want:"0, or a duration from 1s to 365d"`

	BackupKeep int `env:"KAI_BACKUP_KEEP" envDefault:"24" agree:"value" topic:"backups" means:"Number of complete snapshots to retain per cluster. If that many times KAI_BACKUP_INTERVAL is a day or more, all of the last day are retained too" want:"a number from 1 to 100000"`

	BackupKeepHourly int `env:"KAI_BACKUP_KEEP_HOURLY" envDefault:"0" agree:"value" topic:"backups" means:"Number of hours whose first snapshot is retained in addition to KAI_BACKUP_KEEP" want:"a number from 0 to 100000"`

	BackupKeepDaily int `env:"KAI_BACKUP_KEEP_DAILY" envDefault:"0" agree:"value" topic:"backups" means:"Number of days (UTC) whose first snapshot is retained in addition to KAI_BACKUP_KEEP" want:"a number from 0 to 100000"`

	BackupKeepWeekly int `env:"KAI_BACKUP_KEEP_WEEKLY" envDefault:"0" agree:"value" topic:"backups" means:"Number of weeks whose first snapshot is retained in addition to KAI_BACKUP_KEEP" want:"a number from 0 to 100000"`

	BackupKey Secret `env:"KAI_BACKUP_KEY" agree:"id" topic:"backups" means:"Secret key that encrypts backups, the same on all nodes and for kai backup; they cannot be restored without it. In a comma-separated list the first key encrypts and all decrypt" want:"32 random bytes in base64 (openssl rand -base64 32)"`

	BackupKeyFile string `env:"KAI_BACKUP_KEY_FILE" agree:"no" topic:"backups" means:"File that contains KAI_BACKUP_KEY" want:"the path of a readable file with one base64 key per line"`

	BackupAllowUnauthenticated bool `env:"KAI_BACKUP_ALLOW_UNAUTHENTICATED" envDefault:"false" agree:"value" topic:"backups" means:"With a backup key, also read snapshots that it cannot authenticate, such as those taken before it was set" want:"true or false"`

	BackupRequireSigned bool `env:"KAI_BACKUP_REQUIRE_SIGNED" envDefault:"false" agree:"value" topic:"backups" means:"With a backup key, reject encrypted snapshots of earlier releases, whose manifests are unsigned" want:"true or false"`

	BackupScrubPeriod time.Duration `env:"KAI_BACKUP_SCRUB_PERIOD" envDefault:"168h" agree:"no" topic:"backups" means:"Period within which snapshots read back every pack that they reuse; 0 disables scrubbing" want:"0, or a duration from 1h to 365d"`

	BackupUploadRate Bytes `env:"KAI_BACKUP_UPLOAD_RATE" envDefault:"0" agree:"no" topic:"backups" means:"Maximum average bytes per second that a node uploads to the bucket; 0 is unlimited" want:"0, or a rate from 64KiB to 1TiB"`

	BackupDownloadRate Bytes `env:"KAI_BACKUP_DOWNLOAD_RATE" envDefault:"0" agree:"no" topic:"backups" means:"Maximum average bytes per second that a node or kai backup downloads; 0 is unlimited" want:"0, or a rate from 64KiB to 1TiB"`

	Expiration bool `env:"KAI_EXPIRATION" envDefault:"true" agree:"value" topic:"clients" means:"Whether clients may give values an expiry time; with false, such writes are refused" want:"true or false"`

	MaxExpiry time.Duration `env:"KAI_MAX_EXPIRY" envDefault:"0s" agree:"value" topic:"clients" means:"Longest life that a client can give a value; writes with a longer expiry time or none get this one; 0 is no limit" want:"0, or a duration from 1s to 3650d"`

	// FlushAll is off by default: one stray command would empty the store.
	FlushAll bool `env:"KAI_FLUSH_ALL" envDefault:"false" agree:"value" topic:"clients" means:"Allow flush_all" want:"true or false"`

	ClusterSecret Secrets `env:"KAI_CLUSTER_SECRET" agree:"id" topic:"peer-security" means:"Secret that gives mutual TLS on peer links and encrypts gossip, the same on all nodes; in a comma-separated list the first is used and all are accepted" want:"32 or more random bytes in base64 (kai keygen)"`

	ClusterSecretFile string `env:"KAI_CLUSTER_SECRET_FILE" agree:"no" topic:"common" means:"File that contains KAI_CLUSTER_SECRET" want:"the path of a readable file with one base64 secret per line"`

	ClusterTLSMode ClusterTLSMode `env:"KAI_CLUSTER_TLS_MODE" agree:"value" topic:"peer-security" means:"Protection between nodes; unset means require, and off lets anyone join. A running cluster goes from off to accept, send and require, with one rolling restart each" want:"off, accept, send or require"`

	ClusterTLSCertFile string `env:"KAI_CLUSTER_TLS_CERT_FILE" agree:"no" topic:"peer-security" means:"Certificate that this node presents to other nodes instead of one derived from KAI_CLUSTER_SECRET; reloaded when it changes" want:"the path of a PEM certificate chain for server and client authentication"`

	ClusterTLSKeyFile string `env:"KAI_CLUSTER_TLS_KEY_FILE" agree:"no" topic:"peer-security" means:"Private key of KAI_CLUSTER_TLS_CERT_FILE; reloaded when it changes" want:"the path of a PEM key without a passphrase"`

	ClusterTLSCAFile string `env:"KAI_CLUSTER_TLS_CA_FILE" agree:"no" topic:"peer-security" means:"Authorities whose certificates are accepted as nodes of this cluster; reloaded when it changes" want:"the path of a file with PEM certificates"`

	ClusterTLSName string `env:"KAI_CLUSTER_TLS_NAME" agree:"no" topic:"peer-security" means:"DNS name that a certificate from KAI_CLUSTER_TLS_CA_FILE must contain to be accepted as a node; empty accepts any name" want:"a DNS name, such as kai.internal"`

	GossipKey Secrets `env:"KAI_GOSSIP_KEY" agree:"presence" topic:"peer-security" means:"Secret key that encrypts gossip, the same on all nodes; in a comma-separated list the first key encrypts and all decrypt" want:"16, 24 or 32 random bytes in base64 (openssl rand -base64 32)"`

	GossipKeyFile string `env:"KAI_GOSSIP_KEY_FILE" agree:"no" topic:"peer-security" means:"File that contains KAI_GOSSIP_KEY" want:"the path of a readable file with one base64 key per line"`

	GossipKeyIsNew bool `env:"KAI_GOSSIP_KEY_IS_NEW" envDefault:"false" agree:"no" topic:"peer-security" means:"With KAI_CLUSTER_TLS_MODE accept or send: the cluster had no KAI_GOSSIP_KEY before, so other nodes may still gossip in plaintext" want:"true or false"`

	AdminToken Tokens `env:"KAI_ADMIN_TOKEN" agree:"contents" topic:"admin-security" means:"Bearer token for full access to the admin port; in a comma-separated list all are accepted and commands send the first" want:"at least 16 printable ASCII characters without spaces or commas, such as the output of kai keygen"`

	AdminTokenFile string `env:"KAI_ADMIN_TOKEN_FILE" agree:"no" topic:"common" means:"File that contains KAI_ADMIN_TOKEN; reloaded when it changes" want:"the path of a readable file with one token per line"`

	AdminReadToken Tokens `env:"KAI_ADMIN_READ_TOKEN" agree:"contents" topic:"admin-security" means:"Bearer token, or a comma-separated list, for status and metrics only; without KAI_ADMIN_TOKEN the admin port is read-only" want:"at least 16 printable ASCII characters without spaces or commas, such as the output of kai keygen"`

	AdminReadTokenFile string `env:"KAI_ADMIN_READ_TOKEN_FILE" agree:"no" topic:"admin-security" means:"File that contains KAI_ADMIN_READ_TOKEN; reloaded when it changes" want:"the path of a readable file with one token per line"`

	AdminTLSCertFile string `env:"KAI_ADMIN_TLS_CERT_FILE" agree:"presence" topic:"admin-security" means:"Certificate chain with which the admin port serves HTTPS instead of HTTP; reloaded when it changes" want:"the path of a PEM file"`

	AdminTLSKeyFile string `env:"KAI_ADMIN_TLS_KEY_FILE" agree:"no" topic:"admin-security" means:"Private key of KAI_ADMIN_TLS_CERT_FILE" want:"the path of a PEM file"`

	AdminTLSCAFile string `env:"KAI_ADMIN_TLS_CA_FILE" agree:"no" topic:"admin-security" means:"Certificate authorities that commands trust for admin ports, instead of the system's; makes commands use HTTPS" want:"the path of a PEM file"`

	AdminTLSName string `env:"KAI_ADMIN_TLS_NAME" agree:"no" topic:"admin-security" means:"Name that commands accept in the certificate of any admin port, besides the host that they dial; makes commands use HTTPS" want:"a DNS name, such as kai.internal"`

	LogLevel LogLevel `env:"KAI_LOG_LEVEL" envDefault:"info" agree:"no" topic:"telemetry" means:"Minimum log level" want:"debug, info, warn or error"`

	LogFormat LogFormat `env:"KAI_LOG_FORMAT" envDefault:"json" agree:"no" topic:"telemetry" means:"Format of the log on stderr" want:"json or text"`

	sources           map[string]string // by variable; absent for defaults
	advertiseResolved bool              // Advertise was derived
	warnings          []Fault
}

// Warnings lists settings that Load accepted but had to interpret, or that are probably mistakes.
func (c Config) Warnings() []Fault { return c.warnings }

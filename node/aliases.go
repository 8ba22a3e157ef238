package node

import (
	"net/netip"

	"kai/node/internal/host/config"
)

type (
	// Config holds a node's settings; see docs/reference/configuration.md.
	Config = config.Config
	// ConfigError lists every invalid variable of an environment.
	ConfigError = config.Error
	// Fault describes one problem with a variable.
	Fault = config.Fault
	// Setting describes the effective value of one variable.
	Setting = config.Setting
	// ListenAddr is an IP address and port to listen on. That of the clients can also be a Unix socket, or both.
	ListenAddr = config.ListenAddr
	// Ranges is a list of IP address ranges.
	Ranges = config.Ranges
	// Bytes is a size in bytes.
	Bytes = config.Bytes
	// Durability selects when writes are synced to disk.
	Durability = config.Durability
	// Reads selects how many replicas answer a retrieval.
	Reads = config.Reads
	// ClusterTLSMode is a step in turning on protection between the nodes of a running cluster.
	ClusterTLSMode = config.ClusterTLSMode
	// LogLevel is the minimum level of log lines.
	LogLevel = config.LogLevel
	// LogFormat is the format of log lines.
	LogFormat = config.LogFormat
	// Secret holds bytes that are never printed.
	Secret = config.Secret
	// Secrets is a list of secrets.
	Secrets = config.Secrets
)

// Values of Durability, Reads and LogFormat.
const (
	DurabilityAlways   = config.DurabilityAlways
	DurabilityInterval = config.DurabilityInterval
	ReadsQuorum        = config.ReadsQuorum
	ReadsNearest       = config.ReadsNearest
	LogJSON            = config.LogJSON
	LogText            = config.LogText
)

// Values of ClusterTLSMode.
const (
	ClusterTLSDefault = config.ClusterTLSDefault
	ClusterTLSOff     = config.ClusterTLSOff
	ClusterTLSAccept  = config.ClusterTLSAccept
	ClusterTLSSend    = config.ClusterTLSSend
	ClusterTLSRequire = config.ClusterTLSRequire
)

// ErrNoAdvertise means that KAI_ADVERTISE is empty and cannot be derived.
var ErrNoAdvertise = config.ErrNoAdvertise

// Load builds a Config from an environment. Invalid settings are reported together in a *ConfigError.
func Load(environ map[string]string) (Config, error) { return config.Load(environ) }

// MakeListenAddr wraps addr, which must be valid.
func MakeListenAddr(addr netip.AddrPort) ListenAddr { return config.MakeListenAddr(addr) }

// InterfaceAddrs returns the addresses of the network interfaces that are up.
func InterfaceAddrs() ([]netip.Addr, error) { return config.InterfaceAddrs() }

// SettingsTable returns a Markdown table of all variables with their defaults and meanings.
func SettingsTable() string { return config.SettingsTable() }

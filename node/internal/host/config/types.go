package config

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// ListenAddr is an IP address and a port to listen on.
type ListenAddr struct{ addr netip.AddrPort }

// MakeListenAddr wraps addr, which must be valid.
func MakeListenAddr(addr netip.AddrPort) ListenAddr { return ListenAddr{addr} }

// String is host:port, as net.Listen takes it.
func (a ListenAddr) String() string { return a.addr.String() }

// IP is the address to listen on; the unspecified address means all interfaces.
func (a ListenAddr) IP() netip.Addr { return a.addr.Addr() }

// Port is from 1 to 65535 in a Config that Load made.
func (a ListenAddr) Port() uint16 { return a.addr.Port() }

// Dial is where a process on the same machine reaches the address.
func (a ListenAddr) Dial() string {
	switch ip := a.IP(); {
	case !ip.IsUnspecified():
		return a.String()
	case ip.Is4():
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), a.Port()).String()
	default:
		return net.JoinHostPort("localhost", strconv.Itoa(int(a.Port())))
	}
}

// UnmarshalText accepts ip:port, localhost:port, and :port for all interfaces. The latter becomes
// 0.0.0.0:port, which package net takes for IPv6 too where there is IPv6; [::]:port would fail where
// there is none.
func (a *ListenAddr) UnmarshalText(text []byte) error {
	host, port, err := net.SplitHostPort(string(text))
	if err != nil {
		return errors.New("is not host:port")
	}
	switch strings.ToLower(host) {
	case "", "*":
		host = "0.0.0.0"
	case "localhost":
		host = "127.0.0.1"
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return errors.New("the host is not an IP address")
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 {
		return errors.New("the port is not a number from 1 to 65535")
	}
	a.addr = netip.AddrPortFrom(ip, uint16(n))
	return nil
}

// Durability says when a write is flushed to disk.
type Durability uint8

const (
	// DurabilityAlways flushes before a write is acknowledged.
	DurabilityAlways Durability = iota
	// DurabilityInterval flushes a moment later.
	DurabilityInterval
)

func (d Durability) String() string {
	if d == DurabilityInterval {
		return "interval"
	}
	return "always"
}

// UnmarshalText accepts always and interval.
func (d *Durability) UnmarshalText(text []byte) error {
	return oneOf(d, text, DurabilityAlways, DurabilityInterval)
}

// Reads says how many replicas answer a retrieval.
type Reads uint8

const (
	// ReadsQuorum makes retrievals linearizable.
	ReadsQuorum Reads = iota
	// ReadsNearest lets the nearest replica answer alone.
	ReadsNearest
)

func (r Reads) String() string {
	if r == ReadsNearest {
		return "nearest"
	}
	return "quorum"
}

// UnmarshalText accepts quorum and nearest.
func (r *Reads) UnmarshalText(text []byte) error { return oneOf(r, text, ReadsQuorum, ReadsNearest) }

// Errors says how a client learns that a command cannot be carried out.
type Errors uint8

const (
	// ErrorsReply sends an error reply.
	ErrorsReply Errors = iota
	// ErrorsClose closes the connection.
	ErrorsClose
)

func (e Errors) String() string {
	if e == ErrorsClose {
		return "close"
	}
	return "reply"
}

// UnmarshalText accepts reply and close.
func (e *Errors) UnmarshalText(text []byte) error {
	return oneOf(e, text, ErrorsReply, ErrorsClose)
}

// Stats selects the lines of the stats command.
type Stats uint8

const (
	// StatsFull has all lines.
	StatsFull Stats = iota
	// StatsShort omits most of Kai's own lines.
	StatsShort
)

func (s Stats) String() string {
	if s == StatsShort {
		return "short"
	}
	return "full"
}

// UnmarshalText accepts full and short.
func (s *Stats) UnmarshalText(text []byte) error {
	return oneOf(s, text, StatsFull, StatsShort)
}

// KeepAwake says what prevents an idle stop.
type KeepAwake uint8

const (
	// KeepAwakeRequests counts only commands on the data.
	KeepAwakeRequests KeepAwake = iota
	// KeepAwakeConnections counts open client connections too.
	KeepAwakeConnections
)

func (k KeepAwake) String() string {
	if k == KeepAwakeConnections {
		return "connections"
	}
	return "requests"
}

// UnmarshalText accepts requests and connections.
func (k *KeepAwake) UnmarshalText(text []byte) error {
	return oneOf(k, text, KeepAwakeRequests, KeepAwakeConnections)
}

// LogFormat is the format of log lines.
type LogFormat uint8

const (
	// LogJSON writes one JSON object per line.
	LogJSON LogFormat = iota
	// LogText writes key=value pairs.
	LogText
)

func (f LogFormat) String() string {
	if f == LogText {
		return "text"
	}
	return "json"
}

// UnmarshalText accepts json and text.
func (f *LogFormat) UnmarshalText(text []byte) error { return oneOf(f, text, LogJSON, LogText) }

// LogLevel is one of the four standard slog levels.
type LogLevel slog.Level

// Level implements slog.Leveler.
func (l LogLevel) Level() slog.Level { return slog.Level(l) }

func (l LogLevel) String() string { return strings.ToLower(slog.Level(l).String()) }

// UnmarshalText accepts debug, info, warn (or warning) and error (or err).
func (l *LogLevel) UnmarshalText(text []byte) error {
	switch strings.ToLower(string(text)) {
	case "warning":
		text = []byte("warn")
	case "err":
		text = []byte("error")
	}
	return oneOf(l, text,
		LogLevel(slog.LevelDebug), LogLevel(slog.LevelInfo), LogLevel(slog.LevelWarn), LogLevel(slog.LevelError))
}

// oneOf stores the value whose name is text, ignoring case.
func oneOf[T fmt.Stringer](to *T, text []byte, values ...T) error {
	for _, v := range values {
		if strings.EqualFold(v.String(), string(text)) {
			*to = v
			return nil
		}
	}
	return errors.New("is not one of the allowed values")
}

package config

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
)

// Durability says when a write is flushed to disk.
type Durability uint8

const (
	DurabilityAlways   Durability = iota // before the write is acknowledged
	DurabilityInterval                   // a moment later
)

func (d Durability) String() string                   { return either(d, "always", "interval") }
func (d *Durability) UnmarshalText(text []byte) error { return oneOf(d, text, 0, 1) }

// Reads says how many replicas answer a retrieval.
type Reads uint8

const (
	ReadsQuorum  Reads = iota // a quorum, which makes retrievals linearizable
	ReadsNearest              // the nearest replica alone
)

func (r Reads) String() string                   { return either(r, "quorum", "nearest") }
func (r *Reads) UnmarshalText(text []byte) error { return oneOf(r, text, 0, 1) }

// Errors says how a client learns that a command cannot be carried out.
type Errors uint8

const (
	ErrorsReply Errors = iota // it gets an error reply
	ErrorsClose               // its connection is closed
)

func (e Errors) String() string                   { return either(e, "reply", "close") }
func (e *Errors) UnmarshalText(text []byte) error { return oneOf(e, text, 0, 1) }

// Stats selects the lines of the stats command.
type Stats uint8

const (
	StatsFull  Stats = iota // all lines
	StatsShort              // without most of Kai's own lines
)

func (s Stats) String() string                   { return either(s, "full", "short") }
func (s *Stats) UnmarshalText(text []byte) error { return oneOf(s, text, 0, 1) }

// KeepAwake says what prevents an idle stop.
type KeepAwake uint8

const (
	KeepAwakeRequests    KeepAwake = iota // only commands on the data
	KeepAwakeConnections                  // open client connections too
)

func (k KeepAwake) String() string                   { return either(k, "requests", "connections") }
func (k *KeepAwake) UnmarshalText(text []byte) error { return oneOf(k, text, 0, 1) }

// LogFormat is the format of log lines.
type LogFormat uint8

const (
	LogJSON LogFormat = iota // one JSON object per line
	LogText                  // key=value pairs
)

func (f LogFormat) String() string                   { return either(f, "json", "text") }
func (f *LogFormat) UnmarshalText(text []byte) error { return oneOf(f, text, 0, 1) }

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

// either returns the name of a two-valued setting, whose constants are 0 and 1.
func either[T ~uint8](value T, zero, one string) string {
	if value == 1 {
		return one
	}
	return zero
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

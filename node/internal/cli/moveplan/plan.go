// Package moveplan describes a move from memcached: its servers, its stage, and the configuration of its proxies.
package moveplan

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"kai/node/internal/replication/session"
)

// The keys that a move uses for itself. proxy.lua has them too.
const (
	KeyPrefix = "kai-move:"
	// StateKey holds the State in Kai.
	StateKey = session.MoveStateKey
	// CacheKey holds the proxies' copy of the State in each source, but only in the stage Copying.
	CacheKey = KeyPrefix + "copying"
	// MarkKey is rewritten in a source after each write of a proxy, from the switch on. Its flags are the Unix time.
	MarkKey = KeyPrefix + "mark"
	// IDKey is stored nowhere. A proxy answers a meta get of it with the ID of its plan.
	IDKey = KeyPrefix + "id"
)

// Stage says how far a move has got. It is empty if there is no move.
type Stage string

// The stages, in their order. See DESIGN.md.
const (
	Planned   Stage = "planned"
	Copying   Stage = "copying"
	Switching Stage = "switching"
	Switched  Stage = "switched"
	Finished  Stage = "finished"
)

// KaiInCharge reports whether applications read from Kai.
func (s Stage) KaiInCharge() bool { return s == Switched || s == Finished }

// Begun reports whether proxies serve applications.
func (s Stage) Begun() bool { return s != "" && s != Planned }

// Plan is what the proxies need to know.
type Plan struct {
	// Library says how the application chooses a source for a key.
	Library string `json:"library"`
	Kai     string `json:"server"`
	// Sources have the spelling and the order of the application's settings, on which the choice depends.
	Sources []string `json:"sources"`
}

var hostPattern = regexp.MustCompile(`^[\w.:%-]+$`)

// Validate checks a plan that a user has given.
func (p Plan) Validate() error {
	switch {
	case !slices.Contains(Libraries, p.Library):
		return fmt.Errorf("--library must be one of %s", strings.Join(Libraries, ", "))
	case len(p.Sources) == 0:
		return errors.New("name each memcached server with --from-memcached")
	case p.Library == other && len(p.Sources) > 1:
		return errors.New("the proxy cannot match how another library spreads keys over several servers; " +
			"stop the application's writes, and run kai import for each server")
	}
	addrs := append([]string{p.Kai}, p.Sources...)
	for i, addr := range addrs {
		if host, port := split(addr); !hostPattern.MatchString(host) || port == 0 {
			return fmt.Errorf("%q is not a HOST:PORT; the proxies need the TCP address of each server", addr)
		}
		if slices.Contains(addrs[:i], addr) {
			return fmt.Errorf("%s is named twice", addr)
		}
	}
	return nil
}

// split returns a port of 0 if addr is invalid.
func split(addr string) (host string, port uint64) {
	host, digits, _ := net.SplitHostPort(addr) // an error leaves no digits
	port, err := strconv.ParseUint(digits, 10, 16)
	if err != nil {
		return host, 0
	}
	return host, port
}

func (p Plan) text() string { return p.Library + " " + p.Kai + " " + strings.Join(p.Sources, " ") }

// ID tells plans apart. A proxy serves only the plan from which its configuration was printed.
func (p Plan) ID() string {
	sum := sha256.Sum256([]byte(p.text()))
	return fmt.Sprintf("%x", sum[:8])
}

// State is the one record of a move that proxies and commands read.
type State struct {
	Stage Stage `json:"stage"`
	// Epoch grows whenever the other side takes charge.
	Epoch uint64 `json:"-"`
	Plan
}

// At returns the state after a change of the stage.
func (s State) At(stage Stage) State {
	if stage.KaiInCharge() != s.Stage.KaiInCharge() {
		s.Epoch++
	}
	s.Stage = stage
	return s
}

// Encode returns the value of StateKey.
func (s State) Encode() string { return fmt.Sprintf("%s %d %s %s", s.Stage, s.Epoch, s.ID(), s.text()) }

// Decode parses the value of StateKey.
func Decode(value string) (State, error) {
	if words := strings.Fields(value); len(words) > 5 {
		epoch, err := strconv.ParseUint(words[1], 10, 64)
		s := State{Stage(words[0]), epoch, Plan{words[3], words[4], words[5:]}}
		known := slices.Contains([]Stage{Planned, Copying, Switching, Switched, Finished}, s.Stage)
		if err == nil && known && s.Validate() == nil && s.Encode() == value {
			return s, nil
		}
	}
	return State{}, fmt.Errorf("the key %s holds %.80q, which kai move of this release has not written; "+
		"use the release that began the move, or delete the key if no proxy runs", StateKey, value)
}

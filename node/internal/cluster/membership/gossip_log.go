package membership

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"time"

	"golang.org/x/time/rate"
)

const keyFix = "give all nodes the same KAI_CLUSTER_SECRET or KAI_GOSSIP_KEY, " +
	"and change KAI_CLUSTER_TLS_MODE one step at a time"

// gossipLog turns memberlist's log lines into slog records. memberlist reports ordinary network faults as errors, so
// nothing is logged above Warn. Anyone who reaches the port can cause warnings, so their rate is limited.
type gossipLog struct {
	m        *Membership
	warnings *rate.Limiter
}

func (m *Membership) newGossipLog() *gossipLog {
	return &gossipLog{m, rate.NewLimiter(rate.Every(time.Second), 30)}
}

func (g *gossipLog) Write(line []byte) (int, error) {
	text := bytes.TrimSpace(line)
	level := slog.LevelDebug
	if bytes.HasPrefix(text, []byte("[")) {
		if end := bytes.IndexByte(text, ']'); end > 0 {
			if word := string(text[1:end]); word == "WARN" || word == "ERR" || word == "ERROR" {
				level = slog.LevelWarn
			}
			text = bytes.TrimSpace(text[end+1:])
		}
	}
	switch detail := strings.TrimPrefix(string(text), "memberlist: "); {
	case level == slog.LevelWarn && isKeyFailure(detail):
		g.m.unauthenticated(detail)
	case level < slog.LevelWarn || g.warnings.Allow():
		g.m.log.Log(context.Background(), level, "gossip", "detail", detail)
	}
	return len(line), nil
}

// isKeyFailure recognizes memberlist's report of an incoming packet or stream that the keys do not accept.
func isKeyFailure(detail string) bool {
	return strings.HasPrefix(detail, "Decrypt packet failed") ||
		strings.HasPrefix(detail, "failed to receive:") && strings.Contains(detail, "crypt")
}

// unauthenticated counts a refused packet or stream, and logs one in sayEvery.
func (m *Membership) unauthenticated(detail string) {
	m.stats.unauthenticated.Add(1)
	if m.throttle.Allow("unauthenticated", sayEvery) {
		m.log.Warn("refused gossip that does not match this node's keys; if the sender is a node, "+keyFix,
			"detail", detail)
	}
}

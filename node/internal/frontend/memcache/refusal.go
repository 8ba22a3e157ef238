package memcache

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"kai/node/internal/frontend/users"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

// cause is the reason why a request or a connection was refused.
type cause uint8

const (
	causeExpiryDisabled cause = iota
	causeTooLarge
	causeFlushDisabled
	causeUnsupported
	causeMalformed
	causeNoreplyFailed
	causeLineTooLong
	causeTooManyConnections
	causeWrongProtocol
	causeClientStalled
	causeShuttingDown
	causeOverloaded
	causeProxyHeader
	causeTLSRequired
	causeTLSHandshake
	causeUnauthenticated
	causeAuthFailed
	causeAccessDenied
	causeSASLMechanism
	causeUserConnections
	causeUserRate
	causeUserStorage
	causeClientGone
	causeUnread
	numCauses
)

// causes holds the name and the fix of each cause. The names appear in stats and metric labels and must not change.
var causes = [numCauses]struct{ name, fix string }{
	causeExpiryDisabled: {"expiry_disabled", "set KAI_EXPIRATION=true on every node, or send an expiry of 0"},
	causeTooLarge:       {"too_large", "raise KAI_MAX_VALUE_BYTES on every node, or store smaller values"},
	causeFlushDisabled:  {"flush_disabled", "use kai delete --prefix, or set KAI_FLUSH_ALL=true to delete all records"},
	causeUnsupported:    {"unsupported_command", "use the commands listed in docs/reference/protocol.md"},
	causeMalformed:      {"malformed", "check the client's arguments; a key has at most 250 bytes and no spaces"},
	causeNoreplyFailed:  {"noreply_failed", "turn noreply off in the client so that it sees errors and can retry"},
	causeLineTooLong:    {"line_too_long", "send fewer keys in one get, and end every command with a newline"},

	causeTooManyConnections: {"too_many_connections", "raise KAI_MAX_CONNECTIONS, or use smaller connection pools"},
	causeWrongProtocol:      {"wrong_protocol", "use a memcache client on this port, not HTTP"},
	causeClientStalled:      {"client_stalled", "check the network, and that the client reads its replies"},
	causeProxyHeader:        {"proxy_header", "check the load balancer's PROXY protocol and KAI_PROXY_PROTOCOL_FROM"},
	causeShuttingDown:       {"shutting_down", "send the unanswered commands to another node"},
	causeOverloaded:         {"overloaded", "write more slowly, check the nodes' disks and CPU, or raise KAI_MEMORY_LIMIT"},
	causeClientGone:         {"client_gone", "find out why the node was slow or paused, or raise the client's timeout"},
	causeUnread:             {"unread_value", "find out why reads failed; a client can get the key and set it again"},

	causeTLSRequired:     {"tls_required", "turn on TLS in the client, or set KAI_TLS_MODE=optional while it migrates"},
	causeTLSHandshake:    {"tls_handshake", "check the certificates of the node and the client; the log has the error"},
	causeUnauthenticated: {"unauthenticated", "give the client a user and password from KAI_AUTH_FILE"},
	causeAuthFailed:      {"auth_failed", "check the client's user and password against KAI_AUTH_FILE"},
	causeAccessDenied:    {"access_denied", "check the user's read-only and prefix rules in KAI_AUTH_FILE"},
	causeSASLMechanism:   {"sasl_mechanism", "set the client's SASL mechanism to PLAIN"},

	causeUserConnections: {"user_connections", "use smaller pools, or raise the user's limit in KAI_AUTH_FILE"},
	causeUserRate:        {"user_requests", "send fewer requests, or raise the user's limit in KAI_AUTH_FILE"},
	causeUserStorage:     {"user_storage", "delete keys (see kai usage), or raise the user's limit in KAI_AUTH_FILE"},
}

// Refusals emits every cause of refusal in a fixed order, with its fix and the number of requests or connections
// refused for it since the server was created. Causes with a count of zero are included. It is safe for concurrent use.
func (s *Server) Refusals(emit func(cause, fix string, count uint64)) {
	for k, c := range causes {
		emit(c.name, c.fix, s.refusals[k].count.Load())
	}
}

// refusals counts the refusals of one cause and limits their log lines.
type refusals struct {
	count   atomic.Uint64
	resetAt atomic.Uint64 // count at the last stats reset
	log     rate.Sometimes
}

// refused counts a refusal and logs it, at most once a minute for each cause. line is the reply, whether or not it is
// sent. It must hold nothing that the client wrote.
func (c *conn) refused(k cause, line string, noreply bool) {
	var u *users.User
	if c.access != nil {
		u = c.access.login.User
	}
	c.refusedTo(u, k, line, noreply)
}

// refusedTo is refused for a given user, who may be nil.
func (c *conn) refusedTo(u *users.User, k cause, line string, noreply bool) {
	if u != nil {
		u.Account.Refused(causes[k].name)
	}
	r := &c.server.refusals[k]
	total := r.count.Add(1)
	r.log.Do(func() {
		log := c.server.opt.Logger
		if u != nil {
			log = log.With("user", u.Name)
		}
		fix := causes[k].fix
		if k == causeUnauthenticated && u == nil && c.cannotLogIn() {
			fix = fixSocketLogin
		} else if k == causeTooManyConnections && c.server.memory.nearlyFull() {
			fix = "raise KAI_MEMORY_LIMIT, or use smaller connection pools"
		}
		log.Warn("client request refused", "cause", causes[k].name, "fix", fix,
			"refusal", strings.TrimSpace(line), "noreply", noreply, "client", c.clientAddr().String(),
			"total", total)
	})
}

// causeOf classifies a fixed reply line. It reports false for a line that is no refusal.
func causeOf(line string, noreply bool) (cause, bool) {
	switch line {
	case lineNoExpiry:
		return causeExpiryDisabled, true
	case lineTooLarge:
		return causeTooLarge, true
	case lineNoFlush:
		return causeFlushDisabled, true
	case lineTooLong, lineGetTooLong, lineGetBusy:
		return causeLineTooLong, true
	case lineTLSRequired:
		return causeTLSRequired, true
	case lineTLSOff:
		return causeTLSHandshake, true
	case lineUnauthenticated, lineTokenTooLong, lineTokenFormat, lineTokenEnd:
		return causeUnauthenticated, true
	case lineAuthFailed:
		return causeAuthFailed, true
	case lineReadOnly, lineForeignKey, lineRestricted, lineFlushDenied:
		return causeAccessDenied, true
	case lineUserRate:
		return causeUserRate, true
	case lineUserStorage, lineUnmeasured:
		return causeUserStorage, true
	}
	if strings.HasPrefix(line, "SERVER_ERROR") {
		return causeNoreplyFailed, noreply
	}
	return causeMalformed, line == lineError || strings.HasPrefix(line, "CLIENT_ERROR")
}

// unsupported answers a command that Kai does not implement.
func (c *conn) unsupported(line string) {
	c.refused(causeUnsupported, line, false)
	c.reply(line)
}

// countFailure counts a mutation that the Store refused for its size, or whose error noreply hides from the client.
func (c *conn) countFailure(res *record.Result, noreply bool) {
	switch {
	case res.Status == record.TooLarge:
		c.refused(causeTooLarge, lineTooLarge, noreply)
	case res.Cause == record.Overtaken:
		c.refused(causeClientGone, string(appendStatus(nil, res)), false)
	case res.Cause == record.Unread:
		c.refused(causeUnread, string(appendStatus(nil, res)), false)
	case noreply && (res.Status == record.NotNumeric || outcomeOf(res.Status) >= endUnavailable):
		c.refused(causeNoreplyFailed, string(appendStatus(nil, res)), true)
		if session.Failed(*res) && c.server.marked.Load() {
			c.stopWait.leftCommands++
		}
	}
}

// countStall counts a connection that the kernel closed after goneAfter, or that evictStalled ended during a write.
// No error line can reach that client.
func (c *conn) countStall(err error) {
	if errors.Is(err, syscall.ETIMEDOUT) || err != nil && c.slot.evicted.Load() {
		c.refused(causeClientStalled, "connection timed out", false)
	}
}

// closeWith sends the finished replies and an error line, and marks the connection to be closed. A binary client gets
// no error, because it would take any reply for that of a particular request.
func (c *conn) closeWith(k cause, line string) {
	c.refused(k, line, false)
	c.socket.writeUntil(time.Now().Add(lingerFor))
	if c.protocol == protocolBinary || isServerError(line) && c.closesOnError() {
		c.abort()
		return
	}
	c.out = append(c.out, line...)
	c.flush()
	c.phase.on(eventClose)
}

package memcache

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
	numCauses
)

// causes holds the name and the fix of each cause. The names appear in stats and metric labels and must not change.
var causes = [numCauses]struct{ name, fix string }{
	causeExpiryDisabled: {"expiry_disabled", "set KAI_EXPIRATION=true on every node, or send an expiry of 0"},
	causeTooLarge:       {"too_large", "raise KAI_MAX_VALUE_BYTES on every node, or store smaller values"},
	causeFlushDisabled:  {"flush_disabled", "set KAI_FLUSH_ALL=true to let clients delete all records"},
	causeUnsupported:    {"unsupported_command", "use the classic text protocol commands listed in docs/clients.md"},
	causeMalformed:      {"malformed", "check the client's arguments; a key has at most 250 bytes and no spaces"},
	causeNoreplyFailed:  {"noreply_failed", "turn noreply off in the client so that it sees errors and can retry"},
	causeLineTooLong:    {"line_too_long", "send fewer keys in one get, and end every command with a newline"},

	causeTooManyConnections: {"too_many_connections", "raise KAI_MAX_CONNECTIONS, or use smaller connection pools"},
	causeWrongProtocol:      {"wrong_protocol", "use the memcache text protocol on this port, not binary or HTTP"},
	causeClientStalled:      {"client_stalled", "check the network, and that the client reads its replies"},
	causeShuttingDown:       {"shutting_down", "send the unanswered commands to another node"},
}

// Refusals emits every cause of refusal in a fixed order, with its fix and the number of requests or connections
// refused for it since the server was created. Causes with a count of zero are included. It is safe for concurrent use.
func (s *Server) Refusals(emit func(cause, fix string, count uint64)) {
	for k, c := range causes {
		emit(c.name, c.fix, s.refused[k].Load())
	}
}

package memcache

import "kai/node/internal/base/caller"

// traceFlags may carry a W3C traceparent. memcached reserves them for proxies and ignores their tokens.
var traceFlags = flagsOf("PL")

// noteParent records the first valid traceparent among the flags of the meta command on key.
func (c *conn) noteParent(key, flags []byte) {
	for w, rest := nextFlag(flags); len(w) > 0; w, rest = nextFlag(rest) {
		if w[0] != 'P' && w[0] != 'L' {
			continue
		}
		if parent, ok := caller.ParseTraceparent(w[1:]); ok {
			c.caller.SetParent(key, parent)
			return
		}
	}
}

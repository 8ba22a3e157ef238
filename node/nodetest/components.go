package nodetest

import "kai/node/memcache"

// session opens a client session on this node.
func (i *incarnation) session() memcache.Session { return i.coordinator.Session() }

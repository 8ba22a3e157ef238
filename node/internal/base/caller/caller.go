// Package caller tells the coordinator who sent a session's operations: the client's address, and the application's
// trace for each operation that names one. A session without a Caller does Kai's own work.
package caller

import "net"

// Caller describes one client connection. The connection changes it only between batches.
type Caller struct {
	// Peer is the other end of the socket. Client is the address that a load balancer reported, or nil.
	Peer, Client net.Addr
	// Reads counts the reads from the socket. Operations that arrived in one are a batch to the client, even if they
	// are executed in several steps, as the keys of a long get are.
	Reads uint32

	parents []keyedParent
}

// keyedParent identifies an operation by the address of its key in the read buffer. That address survives every copy
// and retry of the operation, so record.Op needs no field that all other requests would pay for.
type keyedParent struct {
	key *byte
	Parent
}

// SetParent makes p the parent of the operation whose key is this very slice, until Reset.
func (c *Caller) SetParent(key []byte, p Parent) {
	c.parents = append(c.parents, keyedParent{&key[0], p})
}

// Parent returns what SetParent stored for key, or nil. c may be nil.
func (c *Caller) Parent(key []byte) *Parent {
	if c == nil || len(key) == 0 {
		return nil
	}
	for i := range c.parents {
		if c.parents[i].key == &key[0] {
			return &c.parents[i].Parent
		}
	}
	return nil
}

// Reset forgets the parents. It must be called before the memory of their keys is reused.
func (c *Caller) Reset() {
	if len(c.parents) > 0 {
		clear(c.parents)
		c.parents = c.parents[:0]
	}
}

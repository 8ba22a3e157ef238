package datactl

import (
	"errors"
	"fmt"
)

// An export must not rely on one replica. A listing never does. Reads may, unless the node knows kai_bulk. From an
// earlier release, a value is accepted only if it has the listed cas token, and every other key is read again in a way
// that needs a quorum.

// readMode says how a connection gets a read that does not rely on one replica.
type readMode uint8

const (
	readsUnknown readMode = iota
	// readsQuorum means that every read qualifies.
	readsQuorum
	// readsByRecache means that mg qualifies with the flag R, because that may turn it into a write.
	readsByRecache
	// readsByCounter is for a read-only user, who may not send R. A read qualifies if the node's count of nearest reads
	// has not changed meanwhile.
	readsByCounter
)

// neverRecache is a flag R whose time has passed, so that no value is about to expire by it.
const neverRecache = " R-1"

// requireQuorum finds the connection's readMode.
func (c *conn) requireQuorum() error {
	if c.reads != readsUnknown {
		return nil
	}
	known, err := true, error(nil)
	if c.server.isKai {
		_, known, err = c.askBulk()
	}
	if c.reads = readsQuorum; !known {
		c.reads = readsByRecache
	}
	return err
}

// quorumGet is metaGet after requireQuorum.
func (c *conn) quorumGet(l listed) (Record, error) {
	switch c.reads {
	case readsQuorum:
		return c.metaGet(l.key, l.expires, "")
	case readsByRecache:
		r, err := c.metaGet(l.key, l.expires, neverRecache)
		if !errors.Is(err, ErrDenied) {
			return r, err
		}
		c.reads = readsByCounter
	}
	before, err := c.readTraits()
	if err != nil {
		return Record{}, err
	}
	r, readErr := c.metaGet(l.key, l.expires, "")
	if readErr != nil && !errors.Is(readErr, ErrNotFound) {
		return Record{}, readErr
	}
	after, err := c.readTraits()
	if err == nil && after.nearestGets != before.nearestGets {
		err = fmt.Errorf("%s may have answered from one replica, and its release gives a read-only user no way to "+
			"prevent that; upgrade the node, or use a user that may write", c.server.Addr)
	}
	if err != nil {
		return Record{}, err
	}
	return r, readErr
}

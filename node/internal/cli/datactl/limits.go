package datactl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"kai/node/internal/base/beat"
)

const (
	// jobConns is what a deletion by prefix uses at once: a listing, the deletions and the pacer's probes.
	jobConns = 3
	// ampleRequests is the rate of which a pacer's probes take a tenth. Far below it, a listing that waits for the use
	// of its keys could also stall until the node closes it.
	ampleRequests = int(10 * time.Second / probePause)
	// requestsPerConn is the part of a user's rate that justifies another connection. Each has a place in the user's
	// queue on the node, and so delays the user's applications.
	requestsPerConn = 500
	// closingFor is how long a node may take to notice that a connection has closed, and retryDialEvery the pause
	// between logins meanwhile.
	closingFor     = 2 * time.Second
	retryDialEvery = 100 * time.Millisecond
)

// allowance is what a user's limits leave to a command. 0 is no limit.
type allowance struct{ connections, requests int }

// share returns how many connections a command may use: half of those that are free, so that applications keep some.
func (a allowance) share() int {
	if a.connections == 0 {
		return importConns
	}
	return min(max(1, a.connections/2), importConns)
}

// scarce reports that a job must use one connection at a time, and do without probes.
func (a allowance) scarce() bool {
	return a.share() < jobConns || a.requests > 0 && a.requests < ampleRequests
}

// senders returns the number of an import's connections.
func (a allowance) senders() int {
	if a.requests == 0 {
		return a.share()
	}
	return min(max(1, a.requests/requestsPerConn), a.share())
}

// askBulk makes the connection read from a quorum, and returns its allowance.
func (c *conn) askBulk() (a allowance, err error) {
	line, err := c.ask("kai_bulk")
	if err != nil {
		return a, err
	}
	if string(line) == "ERROR" {
		return a, fmt.Errorf("%s runs a release that is too old for this command; use the kai of 0.7.0", c.server.Addr)
	}
	if _, err := fmt.Sscanf(string(line), "OK %d %d", &a.connections, &a.requests); err != nil {
		return a, &ReplyError{string(line)}
	}
	c.bulk = true
	return a, nil
}

// requireQuorum keeps the connection's reads from relying on one replica.
func (c *conn) requireQuorum() (err error) {
	if c.server.isKai && !c.bulk {
		_, err = c.askBulk()
	}
	return err
}

func atConnectionLimit(err error) bool {
	reply, ok := errors.AsType[*ReplyError](err)
	return ok && reply.says("limit of connections")
}

// dial connects. A user's previous connection may still count towards its limit, so that refusal is retried briefly.
func (s Server) dial(ctx context.Context) (*conn, error) {
	c := s.unconnected()
	for began := time.Now(); ; beat.Sleep(ctx, retryDialEvery) {
		if err := c.connect(ctx); !atConnectionLimit(err) || time.Since(began) >= min(closingFor, s.Timeout) {
			return c, err
		}
	}
}

// pipe passes the keys of a listing to use, which needs a connection of its own. If the allowance is scarce, the keys
// wait in a temporary file until the listing has closed its connection.
func (s Server) pipe(list func(yield func(listed) error) error, use func(listed) error) error {
	if !s.allowance.scarce() {
		return list(use)
	}
	return spool(list, use)
}

package query

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/replication/replicas"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

// Errors of Ask. After ErrTimeout the handler may have run; after the others it has not.
var (
	ErrUnsupported = errors.New("the node does not know this query: it is starting, or runs an earlier release")
	ErrUnreachable = errors.New("the node is unreachable")
	ErrBusy        = errors.New("the node is busy with other queries")
	ErrTimeout     = errors.New("the node did not answer in time")
)

// RemoteError is the error of a topic's handler. Its text comes from another node.
type RemoteError struct{ Text string }

func (e *RemoteError) Error() string { return e.Text }

// Answer is one node's part of AskAll.
type Answer[A any] struct {
	Node  ring.NodeID
	Value A
	Err   error
	// The handler ran between Sent and Received.
	Sent, Received time.Time
}

// Ask sends a question to one node, which may be the local one, and waits for the answer.
func Ask[A any](ctx context.Context, s *Service, node ring.NodeID, topic string, question any) (A, error) {
	a := ask[A](ctx, s, node, topic, question, true)
	return a.Value, a.Err
}

// Probe is Ask on the connection that client requests take, so that transfers do not lengthen its round trip. The
// question and the answer must be small.
func Probe[A any](ctx context.Context, s *Service, node ring.NodeID, topic string, question any) (A, error) {
	a := ask[A](ctx, s, node, topic, question, false)
	return a.Value, a.Err
}

// AskAll asks the local node and every node that gossip reports alive, all at once. The answers are sorted by node.
func AskAll[A any](ctx context.Context, s *Service, topic string, question any) []Answer[A] {
	nodes := []ring.NodeID{s.o.Self}
	for _, info := range s.o.View().Nodes {
		if info.Alive && info.ID != s.o.Self {
			nodes = append(nodes, info.ID)
		}
	}
	slices.Sort(nodes)
	return AskEach[A](ctx, s, nodes, topic, func(ring.NodeID) any { return question })
}

// AskEach asks each of the nodes its own question, all at once. The answers are in the order of nodes.
func AskEach[A any](
	ctx context.Context, s *Service, nodes []ring.NodeID, topic string, question func(ring.NodeID) any,
) []Answer[A] {
	answers := make([]Answer[A], len(nodes))
	var asking sync.WaitGroup
	for i, node := range nodes {
		q := question(node)
		asking.Go(func() { answers[i] = ask[A](ctx, s, node, topic, q, true) })
	}
	asking.Wait()
	return answers
}

func ask[A any](ctx context.Context, s *Service, node ring.NodeID, topic string, question any, bulk bool) Answer[A] {
	a := Answer[A]{Node: node, Sent: time.Now()}
	var answer []byte
	answer, a.Err = s.exchange(ctx, node, topic, question, bulk)
	a.Received = time.Now()
	if a.Err == nil {
		if err := json.Unmarshal(answer, &a.Value); err != nil {
			a.Value, a.Err = *new(A), fmt.Errorf("cannot decode the answer to the %s query: %w", topic, err)
		}
	}
	return a
}

func (s *Service) exchange(
	ctx context.Context, node ring.NodeID, topic string, question any, bulk bool,
) ([]byte, error) {
	items, err := json.Marshal(question)
	if err != nil {
		return nil, err
	}
	if len(items) > MaxQuestion {
		return nil, fmt.Errorf("the %s query has %d bytes; the limit is %d", topic, len(items), MaxQuestion)
	}
	timeout := DefaultTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(time.Until(deadline), MaxTimeout)
	}
	if timeout <= 0 {
		return nil, ErrTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	q := message.Request{Kind: message.Query, Bulk: bulk, Items: items, Timeout: timeout}
	field.SetTopic(&q, topic)
	reply := replicas.Ask(ctx, replicas.Route(s.o.Self, s.Serve, s.o.Peers)(node), q)
	return reply.Items, errorOf(&reply)
}

func errorOf(reply *message.Reply) error {
	switch reply.Status {
	case message.OK:
		return nil
	case message.Nack:
		return &RemoteError{Text: string(reply.Items)}
	case message.Unsupported, message.Invalid:
		return ErrUnsupported
	case message.Busy:
		return ErrBusy
	case message.TimedOut:
		return ErrTimeout
	}
	return ErrUnreachable
}

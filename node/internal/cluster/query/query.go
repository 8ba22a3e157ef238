// Package query carries operators' questions from node to node over the peer links: a topic, JSON in and JSON out.
//
// Queries are bounded in size, time and concurrency. They are answered off the link's goroutine and, except for Probe,
// use its bulk connection, so they do not delay client traffic. They are never retried. A node answers as soon as it
// knows its cluster, even while it loads a snapshot, so a handler must not assume that the data path is open.
package query

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
)

const (
	// MaxQuestion and MaxAnswer bound the JSON of a query, in bytes.
	MaxQuestion = 16 << 10
	MaxAnswer   = 256 << 10
	// DefaultTimeout applies if the asker's context has no deadline. MaxTimeout bounds any deadline.
	DefaultTimeout = 2 * time.Second
	MaxTimeout     = time.Minute
	// MaxRunning is how many queries of one topic a node works on at once. It refuses more as busy.
	MaxRunning = 16

	maxErrorText = 1 << 10
)

// Options configures a Service. All fields are required.
type Options struct {
	Self  ring.NodeID
	View  func() *ring.View
	Peers cluster.Peers
}

// Service asks and answers queries. It is safe for concurrent use.
type Service struct {
	o       Options
	ctx     context.Context // of all handlers; cancelled under mu
	cancel  context.CancelFunc
	working sync.WaitGroup

	mu     sync.Mutex
	topics map[string]*topic
}

type topic struct {
	answer  func(ctx context.Context, question []byte) ([]byte, error)
	running int // guarded by Service.mu
}

// New returns a service without topics.
func New(o Options) *Service {
	s := &Service{o: o, topics: map[string]*topic{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Handle makes answer the handler of a topic. Its context ends when the asker stops waiting, and the text of its error
// reaches the asker as a *RemoteError. Releases share a topic, so add fields to Q and A but never change one.
func Handle[Q, A any](s *Service, name string, answer func(context.Context, Q) (A, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.topics[name] != nil {
		panic("query: topic " + name + " has two handlers")
	}
	s.topics[name] = &topic{answer: func(ctx context.Context, question []byte) ([]byte, error) {
		var q Q
		if err := json.Unmarshal(question, &q); err != nil {
			return nil, fmt.Errorf("cannot decode the %s query: %w", name, err)
		}
		a, err := answer(ctx, q)
		if err != nil {
			return nil, err
		}
		b, err := json.Marshal(a)
		if len(b) > MaxAnswer {
			return nil, fmt.Errorf("the answer to the %s query has %d bytes; the limit is %d", name, len(b), MaxAnswer)
		}
		return b, err
	}}
}

// Run waits until ctx ends, then cancels the running handlers and waits for them. Later queries are refused.
func (s *Service) Run(ctx context.Context) error {
	<-ctx.Done()
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.working.Wait()
	return nil
}

// Serve answers a message.Query. It does not block.
func (s *Service) Serve(call *message.Call) {
	t, refusal := s.admit(field.Topic(&call.Request))
	if t == nil {
		call.Reply = message.Reply{Status: refusal}
		call.Completion.Done(call)
		return
	}
	question, reply := slices.Clone(call.Request.Items), message.Call{Completion: call.Completion, Index: call.Index}
	ctx, cancel := context.WithTimeout(s.ctx, min(call.Timeout, MaxTimeout))
	go func() {
		defer s.working.Done()
		defer cancel()
		answer, err := t.answer(ctx, question)
		switch {
		case err == nil:
			reply.Reply = message.Reply{Status: message.OK, Items: answer}
		case ctx.Err() != nil:
			reply.Reply = message.Reply{Status: message.TimedOut}
		default:
			text := err.Error()
			reply.Reply = message.Reply{Status: message.Nack, Items: []byte(text[:min(len(text), maxErrorText)])}
		}
		s.mu.Lock()
		t.running--
		s.mu.Unlock()
		reply.Completion.Done(&reply)
	}()
}

// admit counts a query as running and returns its topic, or returns the status that refuses it.
func (s *Service) admit(name string) (*topic, message.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch t := s.topics[name]; {
	case t == nil:
		return nil, message.Unsupported
	case s.ctx.Err() != nil:
		return nil, message.NotVoting
	case t.running >= MaxRunning:
		return nil, message.Busy
	default:
		t.running++
		s.working.Add(1)
		return t, message.OK
	}
}

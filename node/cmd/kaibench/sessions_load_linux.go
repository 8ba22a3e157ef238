package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// A session's value has from smallestSession to largestSession bytes. Small ones are more common: the median is 2.2 kB.
const (
	smallestSession, largestSession = 200, 8000
	meanSession                     = smallestSession + (largestSession-smallestSession)/3
	// sessionKeyLen is that of "sess:" and 32 hexadecimal digits.
	sessionKeyLen = 37
)

type sessionStep uint8

const (
	writeSession sessionStep = iota
	readSession
	touchSession
)

// sessionSteps are the requests of one session. It expires after the last one.
var sessionSteps = [...]sessionStep{writeSession, readSession, touchSession, readSession, writeSession}

// session is what a client remembers of one.
type session struct {
	id [2]uint64
	// expires is the time until which a get must hit. It is zero once a write has failed.
	expires time.Time
	size    int
}

func (s *session) appendKey(dst []byte) []byte {
	return fmt.Appendf(dst, "sess:%016x%016x", s.id[0], s.id[1])
}

// sessionLoad is clients that create sessions, use them and let them expire.
type sessionLoad struct {
	ttl     time.Duration // that each write and touch sets
	active  int           // sessions that have further steps
	clients []*sessionClient

	created, failed atomic.Int64
	firstFailure    atomic.Pointer[error]
}

// sessionClient is one connection and its sessions.
type sessionClient struct {
	*client
	load *sessionLoad
	// waiting has, for each step, the sessions that come to it next, oldest first.
	waiting [len(sessionSteps)][]session
	// latencies are in microseconds, by sessionStep. Only paced single requests have one.
	latencies [3][]float64
}

// dialSessions spreads the clients over the targets. The caller closes the load, also after an error.
func dialSessions(ctx context.Context, targets []string, d dialect, conns int) (*sessionLoad, error) {
	l := &sessionLoad{}
	return l, l.addClients(ctx, targets, d, conns)
}

func (l *sessionLoad) addClients(ctx context.Context, targets []string, d dialect, conns int) error {
	base := Load{Targets: targets, Conns: conns, ValueBytes: 1 << 20, Seed: rand.Uint64(), dialect: d}
	clients, err := base.dial(ctx)
	for _, c := range clients {
		l.clients = append(l.clients, &sessionClient{client: c, load: l})
	}
	return err
}

func (l *sessionLoad) close() {
	for _, c := range l.clients {
		c.close()
	}
}

// run sends requests until ctx ends, depth of one kind at a time on each connection. It creates rate sessions a second,
// or with 0 as many as the servers take.
func (l *sessionLoad) run(ctx context.Context, rate float64, depth int) error {
	var interval time.Duration // between two batches of a connection
	if rate > 0 {
		requests := rate * float64(len(sessionSteps))
		interval = time.Duration(float64(len(l.clients)*depth) / requests * float64(time.Second))
	}
	errs := make([]error, len(l.clients))
	var wg sync.WaitGroup
	for i, c := range l.clients {
		due := time.Now().Add(interval * time.Duration(i) / time.Duration(len(l.clients)))
		wg.Go(func() {
			for turn := i; errs[i] == nil && pause(ctx, time.Until(due)); turn++ {
				errs[i] = c.take(turn%len(sessionSteps), depth, due, interval > 0)
				due = due.Add(interval)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// ready returns the sessions that take a step now. Each waits behind a fixed number of others, so the mix of requests
// is the same at any speed.
func (c *sessionClient) ready(step, depth int) []session {
	if step == 0 {
		batch := make([]session, depth)
		for i := range batch {
			batch[i] = session{id: [2]uint64{c.rng.Uint64(), c.rng.Uint64()}}
		}
		c.load.created.Add(int64(depth))
		return batch
	}
	queue := c.waiting[step]
	n := min(depth, max(0, len(queue)-c.load.active/len(c.load.clients)/(len(sessionSteps)-1)))
	c.waiting[step] = queue[n:]
	return queue[:n]
}

// take has the sessions that are ready take a step, in one round trip. An error ends the run: the connection has
// failed, or a reply was wrong.
func (c *sessionClient) take(step, depth int, due time.Time, paced bool) error {
	batch, kind := c.ready(step, depth), sessionSteps[step]
	if len(batch) == 0 {
		return nil
	}
	sent := time.Now()
	for i := range batch {
		c.addStep(kind, &batch[i])
	}
	waits := c.dialect == speaksRedisWaiting && kind != readSession
	if waits {
		c.out = append(c.out, "WAIT 1 2000\r\n"...)
	}
	if err := errors.Join(c.nc.SetDeadline(sent.Add(time.Minute)), c.send()); err != nil {
		return err
	}
	for i := range batch {
		if err := c.finishStep(kind, &batch[i], sent); err != nil {
			return err
		}
	}
	if waits {
		line, err := c.line()
		if err != nil {
			return err
		}
		if string(line) != ":1" && string(line) != ":2" {
			c.load.fail(len(batch), fmt.Errorf("WAIT returned %q", line))
		}
	}
	if paced && depth == 1 {
		c.latencies[kind] = append(c.latencies[kind], float64(time.Since(due).Microseconds()))
	}
	if step+1 < len(sessionSteps) {
		c.waiting[step+1] = append(c.waiting[step+1], batch...)
	}
	return nil
}

func (l *sessionLoad) fail(requests int, err error) {
	l.failed.Add(int64(requests))
	l.firstFailure.CompareAndSwap(nil, &err)
}

// addStep gathers a request. A value starts with its key, so that a get can be verified.
func (c *sessionClient) addStep(kind sessionStep, s *session) {
	var room [sessionKeyLen]byte
	key, ttl, redis := s.appendKey(room[:0]), int(c.load.ttl.Seconds()), c.dialect != speaksMemcache
	switch {
	case kind == readSession:
		c.out = fmt.Appendf(c.out, "get %s\r\n", key)
		return
	case kind == touchSession && redis:
		c.out = fmt.Appendf(c.out, "EXPIRE %s %d\r\n", key, ttl)
		return
	case kind == touchSession:
		c.out = fmt.Appendf(c.out, "touch %s %d\r\n", key, ttl)
		return
	}
	u := c.rng.Float64()
	s.size = smallestSession + int(u*u*(largestSession-smallestSession))
	if redis {
		c.out = fmt.Appendf(c.out, "*5\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n", len(key), key, s.size)
	} else {
		c.out = fmt.Appendf(c.out, "set %s 0 %d %d\r\n", key, ttl, s.size)
	}
	from := c.rng.IntN(len(c.filler) - s.size)
	c.out = append(append(append(c.out, key...), c.filler[from:][:s.size-len(key)]...), crlf...)
	if redis {
		seconds := strconv.Itoa(ttl)
		c.out = fmt.Appendf(c.out, "$2\r\nEX\r\n$%d\r\n%s\r\n", len(seconds), seconds)
	}
}

// expiryMargin allows for servers that count expiry in whole seconds.
const expiryMargin = 2 * time.Second

// finishStep reads the reply to a step that was sent at a time.
func (c *sessionClient) finishStep(kind sessionStep, s *session, sent time.Time) error {
	line, err := c.line()
	if err != nil {
		return err
	}
	certain := time.Now().Before(s.expires)
	switch text := string(line); {
	case bytes.HasPrefix(line, serverError) || bytes.HasPrefix(line, []byte("-")):
		c.load.fail(1, errors.New(text))
		if kind == writeSession {
			s.expires = time.Time{}
		}
	case kind == writeSession && (text == "STORED" || text == "+OK"),
		kind == touchSession && (text == "TOUCHED" || text == ":1"):
		s.expires = sent.Add(c.load.ttl - expiryMargin)
	case kind == touchSession && (text == "NOT_FOUND" || text == ":0"),
		kind == readSession && (text == "END" || text == "$-1"):
		if certain {
			return fmt.Errorf("%s is missing before its expiry", s.appendKey(nil))
		}
	case kind == readSession:
		return c.readValue(s, text, certain)
	default:
		return fmt.Errorf("%w: %.80q", errProtocol, text)
	}
	return nil
}

// readValue reads the rest of a hit, whose first line ends with the size in both dialects.
func (c *sessionClient) readValue(s *session, head string, certain bool) error {
	size, err := strconv.Atoi(head[bytes.LastIndexAny([]byte(head), " $")+1:])
	if err != nil || size < 0 || size > largestSession {
		return fmt.Errorf("%w: %.80q", errProtocol, head)
	}
	end := blockEnd
	if c.dialect != speaksMemcache {
		end = crlf
	}
	for c.w-c.r < size+len(end) {
		if err := c.fill(); err != nil {
			return err
		}
	}
	reply, key := c.in[c.r:][:size+len(end)], s.appendKey(nil)
	c.r += len(reply)
	if !bytes.HasPrefix(reply, key) || !bytes.HasSuffix(reply, end) || certain && size != s.size {
		return fmt.Errorf("%s has a wrong value", key)
	}
	return nil
}

package main

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// addStep gathers a request, whose expiry is in seconds.
func (c *sessionClient) addStep(kind sessionStep, s *session, ttl int) {
	var room [sessionKeyLen]byte
	key, redis := s.appendKey(room[:0]), c.dialect != speaksMemcache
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
	s.size = drawSessionSize(c.rng)
	if redis {
		c.out = fmt.Appendf(c.out, "*5\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n", len(key), key, s.size)
	} else {
		c.out = fmt.Appendf(c.out, "set %s 0 %d %d\r\n", key, ttl, s.size)
	}
	c.out = append(appendSessionValue(c.out, c.rng, key, s.size), crlf...)
	if redis {
		seconds := strconv.Itoa(ttl)
		c.out = fmt.Appendf(c.out, "$2\r\nEX\r\n$%d\r\n%s\r\n", len(seconds), seconds)
	}
}

// finishStep reads the reply to a step.
func (c *sessionClient) finishStep(kind sessionStep, s *session) error {
	line, err := c.line()
	if err != nil {
		return err
	}
	switch text := string(line); {
	case bytes.HasPrefix(line, serverError) || bytes.HasPrefix(line, []byte("-")):
		c.load.fail(errors.New(text))
		if kind == writeSession {
			s.size = 0
		}
	case kind == writeSession && (text == "STORED" || text == "+OK"),
		kind == touchSession && (text == "TOUCHED" || text == ":1"):
	case kind == touchSession && (text == "NOT_FOUND" || text == ":0"),
		kind == readSession && (text == "END" || text == "$-1"):
		if s.size > 0 {
			return fmt.Errorf("%s is missing before its expiry", s.appendKey(nil))
		}
	case kind == readSession:
		return c.readValue(s, text)
	default:
		return fmt.Errorf("%w: %.80q", errProtocol, text)
	}
	return nil
}

// readValue reads the rest of a hit, whose first line ends with the size in both protocols.
func (c *sessionClient) readValue(s *session, head string) error {
	size, err := strconv.Atoi(head[strings.LastIndexAny(head, " $")+1:])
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
	if !bytes.HasPrefix(reply, key) || !bytes.HasSuffix(reply, end) || s.size > 0 && size != s.size {
		return fmt.Errorf("%s has a wrong value", key)
	}
	return nil
}

// waitCommands block until the connection's earlier writes are on the primary's disk and on that of one replica.
var waitCommands = map[dialect]struct {
	command string
	limit   time.Duration
	reply   [][]string // what each line of a sufficient reply may be
}{
	speaksRedisWaiting:    {"WAIT 1", 5 * time.Second, [][]string{{":1", ":2"}}},
	speaksRedisWaitingAOF: {"WAITAOF 1 1", 30 * time.Second, [][]string{{"*2"}, {":1"}, {":1", ":2"}}},
}

// addWait gathers the dialect's wait command, if it has one. It travels with the writes, so it costs no round trip.
func (c *sessionClient) addWait() {
	if wait, ok := waitCommands[c.dialect]; ok {
		c.out = fmt.Appendf(c.out, "%s %d\r\n", wait.command, wait.limit.Milliseconds())
	}
}

// finishWait reads the reply to that command, and fails if it counts too few acknowledgements.
func (c *sessionClient) finishWait(sent time.Time) error {
	wait, ok := waitCommands[c.dialect]
	if !ok {
		return nil
	}
	for _, accepted := range wait.reply {
		line, err := c.line()
		if err != nil {
			return err
		}
		if !slices.Contains(accepted, string(line)) {
			return fmt.Errorf("a write has too few acknowledgements: %s returned %.80q", wait.command, line)
		}
	}
	if time.Since(sent) > wait.limit*9/10 { // the server's timer may be coarser than this clock
		return c.skipRepeatedReply()
	}
	return nil
}

// skipRepeatedReply discards all replies before that to a PING. If a replica's acknowledgement arrives just as Kvrocks
// 2.14 blocks the connection, WAIT stays blocked until its time limit, and then replies twice.
func (c *sessionClient) skipRepeatedReply() error {
	c.out = append(c.out, "PING\r\n"...)
	if err := c.send(); err != nil {
		return err
	}
	for {
		if line, err := c.line(); err != nil || string(line) == "+PONG" {
			return err
		}
	}
}

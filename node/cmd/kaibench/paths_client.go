package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strconv"
)

// multiGetKeys is the number of keys in one multi-get.
const multiGetKeys = 23

// pathClient is a client with the commands of pathRows. Every reply but the expected one is an error.
type pathClient struct {
	*client
	first uint32 // the number of its first key
	key   []byte // the one that was last selected
	err   error  // the first failure, after which the client neither sends nor reads
}

// pick draws the next request, and selects its key.
func (c *pathClient) pick() request {
	q := c.draw()
	q.key += c.first
	c.key = appendKey(c.key[:0], q.key)
	return q
}

// ask sends the gathered bytes, if any, and returns the next line.
func (c *pathClient) ask() (line []byte) {
	if c.err == nil && len(c.out) > 0 {
		c.err = c.send()
	}
	if c.err == nil {
		line, c.err = c.line()
	}
	return line
}

// take returns the next n bytes, or zeros after a failure.
func (c *pathClient) take(n int) []byte {
	for c.err == nil && c.w-c.r < n {
		c.err = c.fill()
	}
	if c.err != nil {
		return make([]byte, n)
	}
	c.r += n
	return c.in[c.r-n : c.r]
}

// require records a wrong reply unless ok is true.
func (c *pathClient) require(ok bool, reply []byte) {
	if !ok && c.err == nil {
		c.err = fmt.Errorf("wrong reply for %s: %q", c.key, reply[:min(len(reply), 200)])
	}
}

// expect requires the next line to be want.
func (c *pathClient) expect(want string) {
	line := c.ask()
	c.require(string(line) == want, line)
}

// expectValue requires a line that starts with word and the selected key, and then that key's value.
func (c *pathClient) expectValue(word string) {
	line := c.ask()
	c.require(bytes.HasPrefix(line, []byte(word)) && bytes.Contains(line, c.key), line)
	value := c.take(c.value)
	c.require(c.matches(c.key, value), value)
	c.expect("")
}

func (c *pathClient) text() (int, error) {
	q := c.pick()
	if c.add(q); q.set {
		c.expect("STORED")
	} else {
		c.expectValue("VALUE ")
		c.expect("END")
	}
	return 1, c.err
}

func (c *pathClient) meta() (int, error) {
	if q := c.pick(); q.set {
		c.out = append(append(append(c.out, "ms "...), c.key...), ' ')
		c.out = append(strconv.AppendInt(c.out, int64(c.value), 10), " F0 T0\r\n"...)
		c.out = append(c.appendValue(c.out, q.key), crlf...)
		c.expect("HD")
	} else {
		c.out = append(append(append(c.out, "mg "...), c.key...), " k f v\r\n"...)
		c.expectValue("VA ")
	}
	return 1, c.err
}

// binary sends a Get or a Set of memcached's protocol-binary.txt.
func (c *pathClient) binary() (int, error) {
	const headerBytes, flagBytes = 24, 4
	q := c.pick()
	header, want := [headerBytes]byte{0: 0x80, 3: byte(keyLen)}, flagBytes+c.value
	if q.set {
		header[1], header[4], want = 0x01, 8, 0 // the opcode, and the length of the flags and the expiry
	}
	c.out = append(append(append(c.out, header[:]...), make([]byte, header[4])...), c.key...)
	if q.set {
		c.out = c.appendValue(c.out, q.key)
	}
	binary.BigEndian.PutUint32(c.out[8:], uint32(len(c.out)-headerBytes))
	c.err = c.send()
	reply := c.take(headerBytes)
	status, body := binary.BigEndian.Uint16(reply[6:]), binary.BigEndian.Uint32(reply[8:])
	c.require(reply[0] == 0x81 && reply[1] == header[1] && status == 0 && int(body) == want, reply)
	if !q.set {
		value := c.take(want)[flagBytes:]
		c.require(c.matches(c.key, value), value)
	}
	return 1, c.err
}

// multiGet counts each key as an operation.
func (c *pathClient) multiGet() (int, error) {
	var keys [multiGetKeys]uint32
	c.out = append(c.out, "get"...)
	for i := range keys {
		keys[i] = c.pick().key
		c.out = append(append(c.out, ' '), c.key...)
	}
	c.out = append(c.out, crlf...)
	for _, key := range keys {
		c.key = appendKey(c.key[:0], key)
		c.expectValue("VALUE ")
	}
	c.expect("END")
	return len(keys), c.err
}

func (c *pathClient) incr() (int, error) {
	c.pick()
	c.out = fmt.Appendf(c.out, "incr %s 1\r\n", c.key)
	c.number(c.ask())
	return 1, c.err
}

// cas tries once to add 1 to a counter with gets and cas. Only a success counts as an operation.
func (c *pathClient) cas() (int, error) {
	c.pick()
	count, token := c.counter()
	next := strconv.FormatUint(count+1, 10)
	c.out = fmt.Appendf(c.out, "cas %s 0 0 %d %d\r\n%s\r\n", c.key, len(next), token, next)
	line := c.ask()
	if string(line) == "EXISTS" {
		return 0, nil
	}
	c.require(string(line) == "STORED", line)
	return 1, c.err
}

func (c *pathClient) number(text []byte) uint64 {
	n, err := strconv.ParseUint(string(text), 10, 64)
	c.require(err == nil, text)
	return n
}

// counter returns the value of the selected key, and its cas token.
func (c *pathClient) counter() (count, token uint64) {
	c.out = fmt.Appendf(c.out, "gets %s\r\n", c.key)
	line := c.ask()
	c.require(bytes.HasPrefix(line, valueWord) && bytes.Contains(line, c.key), line)
	token = c.number(line[bytes.LastIndexByte(line, ' ')+1:])
	count = c.number(c.ask())
	c.expect("END")
	return count, token
}

func (c *pathClient) resetCounters() error {
	for n := range uint32(c.keys) {
		c.key = appendKey(c.key[:0], c.first+n)
		c.out = fmt.Appendf(c.out, "set %s 0 0 1\r\n0\r\n", c.key)
		c.expect("STORED")
	}
	return c.err
}

// checkCounters fails if an update was lost, or applied twice.
func (c *pathClient) checkCounters(updates int64) error {
	var sum uint64
	for n := range uint32(c.keys) {
		c.key = appendKey(c.key[:0], c.first+n)
		count, _ := c.counter()
		sum += count
	}
	if c.err == nil && sum != uint64(updates) {
		return fmt.Errorf("the counters add up to %d after %d acknowledged updates", sum, updates)
	}
	return c.err
}

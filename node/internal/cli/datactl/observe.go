package datactl

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"time"
)

// pipelineKeys is the number of meta commands in one pipeline. They fit in a socket buffer, so all are sent before any
// reply is read.
const pipelineKeys = 128

// state is what a server held under a key at one instant. Its size does not depend on the value's.
type state struct {
	// token is the cas token. It is empty if the key had no value.
	token  string
	digest [sha256.Size]byte
	flags  uint32
	// expires is in Unix seconds by this machine's clock; 0 means never.
	expires int64
	// ceiling is the latest expiry time that the server allowed at that instant, or 0 without a maximum expiry.
	ceiling int64
}

func (s state) exists() bool { return s.token != "" }

// shortens reports whether s may have been stored with the given expiry time, which a maximum expiry has shortened.
func (s state) shortens(expires int64) bool {
	exceeds := expires == 0 || expires > s.ceiling
	return s.ceiling != 0 && exceeds && s.expires != 0 && s.expires <= s.ceiling+expirySlack
}

// observe returns the state of each key, without a digest unless withValues is set. After Greet, no state relies on one
// replica.
func (c *conn) observe(ctx context.Context, keys [][]byte, withValues bool) ([]state, error) {
	states := make([]state, 0, len(keys))
	for len(states) < len(keys) {
		err := c.retry(ctx, func() error {
			if err := c.requireQuorum(); err != nil {
				return err
			}
			flags := " c f t u" // u leaves the key where it is in memcached's LRU
			if withValues {
				flags += " v"
			}
			asked := keys[len(states):min(len(keys), len(states)+pipelineKeys)]
			if err := c.sendMeta("mg", asked, flags); err != nil {
				return err
			}
			for _, key := range asked {
				s, err := c.readState(withValues)
				if err != nil {
					return fmt.Errorf("cannot read key %q from %s: %w", key, c.server.Addr, err)
				}
				states, c.progressed = append(states, s), true
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return states, nil
}

// sendMeta sends a meta command for each key.
func (c *conn) sendMeta(command string, keys [][]byte, flags string) error {
	for _, key := range keys {
		_, _ = c.w.WriteString(command + " " + metaKey(key) + flags + "\r\n") // Flush reports the error
	}
	return c.w.Flush()
}

func (c *conn) readState(withValue bool) (s state, err error) {
	line, err := c.line()
	if err != nil {
		return s, err
	}
	words := bytes.Fields(line)
	var size uint64
	switch {
	case len(words) > 0 && string(words[0]) == "EN":
		return s, nil
	case withValue && len(words) > 1 && string(words[0]) == "VA":
		size, err = strconv.ParseUint(string(words[1]), 10, 31)
	case withValue || len(words) == 0 || string(words[0]) != "HD":
		return s, &ReplyError{string(line)}
	}
	returned := map[byte]string{}
	for _, word := range words[1:] {
		returned[word[0]] = string(word[1:])
	}
	flags, flagsErr := strconv.ParseUint(returned['f'], 10, 32)
	ttl, ttlErr := strconv.ParseInt(returned['t'], 10, 64)
	if s.token, s.flags = returned['c'], uint32(flags); errors.Join(err, flagsErr, ttlErr) != nil || !s.exists() {
		return s, &ReplyError{string(line)}
	}
	if ttl >= 0 {
		s.expires = time.Now().Unix() + ttl
	}
	if limit := c.server.maxExpiry; limit > 0 {
		s.ceiling = time.Now().Add(limit).Unix()
	}
	if !withValue {
		return s, nil
	}
	hash := sha256.New()
	for left := int(size); left > 0; {
		part, err := c.r.Peek(min(left, c.r.Size()))
		if err != nil {
			return s, err
		}
		_, _ = hash.Write(part)       // it never fails
		_, _ = c.r.Discard(len(part)) // nor does this, after Peek
		left -= len(part)
	}
	hash.Sum(s.digest[:0])
	_, err = c.r.Discard(len("\r\n"))
	return s, err
}

package backupctl

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"kai/backup"
	"kai/node/record"
)

const (
	// compareKeys and compareBytes bound one get.
	compareKeys    = 64
	compareBytes   = 1 << 20
	compareTimeout = time.Minute
	// maxNamedKeys bounds Comparison.Keys.
	maxNamedKeys = 10
)

// Comparison is the result of comparing a node with a snapshot. Deleted keys are checked too, but they are not user
// records and do not count as Compared.
type Comparison struct {
	Compared  int64    `json:"compared"`
	Different int64    `json:"different"`
	Keys      []string `json:"different_keys,omitempty"` // the first few
}

// comparer checks records over the memcache protocol. Stock clients reject some keys that Kai accepts.
type comparer struct {
	conn    net.Conn
	replies *bufio.Reader
	pending map[string]record.Record
	bytes   int
	result  Comparison
}

func newComparer(conn net.Conn) *comparer {
	return &comparer{conn: conn, replies: bufio.NewReaderSize(conn, 64<<10), pending: map[string]record.Record{}}
}

// logIn authenticates with "USER PASSWORD".
func (c *comparer) logIn(token string) error {
	if err := c.conn.SetDeadline(time.Now().Add(compareTimeout)); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(c.conn, "set auth x 0 %d\r\n%s\r\n", len(token), token); err != nil {
		return err
	}
	line, err := c.replies.ReadString('\n')
	if err == nil && line != "STORED\r\n" {
		err = fmt.Errorf("the node refused the login: %s", strings.TrimSpace(line))
	}
	return err
}

func (c *comparer) add(item backup.Item) error {
	var r record.Record
	if err := record.Decode(item.Key, item.Value, &r); err != nil {
		return fmt.Errorf("key %q: %w", item.Key, err)
	}
	if r.Kind == record.Value {
		c.result.Compared++
	}
	if bytes.ContainsAny(item.Key, " \n") {
		return c.compareBinaryKey(item.Key, r)
	}
	c.pending[string(item.Key)] = r
	if c.bytes += len(item.Value); len(c.pending) < compareKeys && c.bytes < compareBytes {
		return nil
	}
	return c.flush()
}

// flush gets the pending keys and records those that differ.
func (c *comparer) flush() error {
	if len(c.pending) == 0 {
		return nil
	}
	deadline := time.Now().Add(compareTimeout)
	if err := c.conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(c.conn, "get %s\r\n", strings.Join(slices.Sorted(maps.Keys(c.pending)), " ")); err != nil {
		return err
	}
	for {
		key, got, err := c.readValue()
		if err != nil {
			return err
		}
		if key == "" {
			break
		}
		want := c.pending[key]
		if want.Kind != record.Value || got.Flags != want.Flags || !bytes.Equal(got.Value, want.Value) {
			c.differs(key)
		}
		delete(c.pending, key)
	}
	for key, absent := range c.pending {
		if absent.Live(uint32(deadline.Unix())) { // otherwise it may have expired before the node read it
			c.differs(key)
		}
	}
	clear(c.pending)
	c.bytes = 0
	return nil
}

// compareBinaryKey checks a key that a classic get cannot name.
func (c *comparer) compareBinaryKey(key []byte, want record.Record) error {
	deadline := time.Now().Add(compareTimeout)
	if err := c.conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(c.conn, "mg %s b f v\r\n", base64.StdEncoding.EncodeToString(key)); err != nil {
		return err
	}
	line, err := c.replies.ReadString('\n')
	if err != nil {
		return err
	}
	if line == "EN\r\n" {
		if want.Live(uint32(deadline.Unix())) {
			c.differs(string(key))
		}
		return nil
	}
	var size, flags uint32
	if _, err := fmt.Sscanf(line, "VA %d f%d", &size, &flags); err != nil {
		return fmt.Errorf("unexpected reply to mg: %q", line)
	}
	value := make([]byte, int64(size)+2)
	if _, err := io.ReadFull(c.replies, value); err != nil {
		return err
	}
	if want.Kind != record.Value || flags != want.Flags || !bytes.Equal(value[:size], want.Value) {
		c.differs(string(key))
	}
	return nil
}

func (c *comparer) differs(key string) {
	if c.result.Different++; len(c.result.Keys) < maxNamedKeys {
		c.result.Keys = append(c.result.Keys, key)
	}
}

// readValue reads one item of a get's reply. The key is empty at the end of the reply.
func (c *comparer) readValue() (key string, r record.Record, err error) {
	line, err := c.replies.ReadString('\n')
	if err != nil || line == "END\r\n" {
		return "", r, err
	}
	words := strings.Split(strings.TrimSuffix(line, "\r\n"), " ") // a key may contain other white space
	if len(words) != 4 || words[0] != "VALUE" {
		return "", r, fmt.Errorf("unexpected reply to get: %q", line)
	}
	flags, flagsErr := strconv.ParseUint(words[2], 10, 32)
	size, sizeErr := strconv.ParseUint(words[3], 10, 31)
	if err := errors.Join(flagsErr, sizeErr); err != nil {
		return "", r, fmt.Errorf("unexpected reply to get: %w", err)
	}
	value := make([]byte, size+2)
	_, err = io.ReadFull(c.replies, value)
	return words[1], record.Record{Flags: uint32(flags), Value: value[:size]}, err
}

//go:build unix

package main

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"time"
)

const requestTimeout = 10 * time.Second

// client is a memcache connection for values without line breaks. It never repeats a request.
type client struct {
	address string
	conn    net.Conn
	replies *bufio.Reader
}

func (c *client) connect() error {
	if c.conn != nil {
		return nil
	}
	conn, err := net.DialTimeout("tcp", c.address, requestTimeout)
	if err != nil {
		return err
	}
	c.conn, c.replies = conn, bufio.NewReader(conn)
	return nil
}

func (c *client) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

func (c *client) line() (string, error) {
	line, err := c.replies.ReadString('\n')
	return strings.TrimSuffix(line, "\r\n"), err
}

// ask sends a request, and returns the first line of the reply.
func (c *client) ask(request string) (string, error) {
	if err := c.connect(); err != nil {
		return "", err
	}
	if err := c.conn.SetDeadline(time.Now().Add(requestTimeout)); err != nil {
		return "", err
	}
	if _, err := c.conn.Write([]byte(request + "\r\n")); err != nil {
		return "", err
	}
	return c.line()
}

// get returns the values of the keys that exist. A reply without its END is an error.
func (c *client) get(keys []string) (map[string]string, error) {
	values := map[string]string{}
	line, err := c.ask("get " + strings.Join(keys, " "))
	for ; err == nil; line, err = c.line() {
		if line == "END" {
			return values, nil
		}
		fields := strings.Fields(line)
		if len(fields) != 4 || fields[0] != "VALUE" {
			err = fmt.Errorf("the reply was %q", line)
			break
		}
		if values[fields[1]], err = c.line(); err != nil {
			break
		}
	}
	c.close()
	return nil, err
}

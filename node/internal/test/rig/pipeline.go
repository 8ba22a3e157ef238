//go:build linux

package rig

import (
	"errors"
	"io"
	"strconv"
	"strings"
	"time"
)

// ReadBack reads keys through the node, many at once.
func (n *Node) ReadBack(keys []string) (map[string]string, error) {
	all := map[string]string{}
	if len(keys) == 0 {
		return all, nil
	}
	cl, err := Dial(n.Client())
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	for at := 0; at < len(keys); at += 100 {
		part, err := cl.Values(keys[at:min(at+100, len(keys))])
		if err != nil {
			return nil, err
		}
		for k, v := range part {
			all[k] = v
		}
	}
	return all, nil
}

// Values reads many keys at once. A key that is absent is absent from the map.
func (c *Client) Values(keys []string) (map[string]string, error) {
	if err := c.Conn.SetDeadline(time.Now().Add(5 * Patience)); err != nil {
		return nil, err
	}
	if _, err := io.WriteString(c.Conn, "get "+strings.Join(keys, " ")+"\r\n"); err != nil {
		return nil, err
	}
	found := map[string]string{}
	for {
		line, err := c.Line()
		if err != nil || line == "END" {
			return found, err
		}
		f := strings.Fields(line)
		if len(f) != 4 || f[0] != "VALUE" {
			return nil, errors.New(line)
		}
		n, err := strconv.ParseUint(f[3], 10, 30)
		if err != nil {
			return nil, errors.New(line)
		}
		data := make([]byte, n+2)
		if _, err := io.ReadFull(c.In, data); err != nil {
			return nil, err
		}
		found[f[1]] = string(data[:n])
	}
}

// Pipeline sends commands at once, and returns a reply for each. Once the connection breaks, their fate is unknown.
func (c *Client) Pipeline(commands []Command) []Reply {
	var request strings.Builder
	for _, q := range commands {
		request.WriteString(q.Wire())
	}
	const silence = 20 * time.Second
	err := c.Conn.SetDeadline(time.Now().Add(silence))
	if err == nil {
		_, err = io.WriteString(c.Conn, request.String())
	}
	replies := make([]Reply, len(commands))
	for i, q := range commands {
		var line string
		if err == nil {
			err = c.Conn.SetDeadline(time.Now().Add(silence))
		}
		if err == nil {
			line, err = c.Line()
		}
		if replies[i] = q.Judge(line); err == nil && strings.HasPrefix(line, "VALUE ") {
			replies[i], err = c.Block(q, line)
		}
		if err != nil {
			replies[i] = Reply{Fate: Unknown, Why: err.Error()}
		}
	}
	if err != nil {
		c.Close() // a late reply must not pass for that of a later command
	}
	return replies
}

//go:build linux && (amd64 || arm64)

package e2e

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// protocol translates commands into one of memcached's protocols, and its replies into those of the text protocol.
type protocol struct {
	name   string
	encode func(command) string
	decode func(*client, command) (reply, error)
}

var (
	textProtocol   = protocol{"text", command.wire, (*client).textReply}
	metaProtocol   = protocol{"meta", command.metaWire, (*client).metaReply}
	binaryProtocol = protocol{"binary", command.binaryWire, (*client).binaryReply}
)

func (q command) retrieves() bool { return q.verb == "get" || q.verb == "gets" || q.verb == "gat" }

// exchange sends a pipeline, and passes on each reply as it arrives. After an error the connection is closed, and the
// remaining replies have an unknown fate.
func (c *client) exchange(p protocol, commands []command, silence time.Duration, each func(int, reply)) error {
	var request strings.Builder
	for _, q := range commands {
		request.WriteString(p.encode(q))
	}
	err := c.nc.SetDeadline(time.Now().Add(silence))
	sent := make(chan struct{})
	go func() { // the node may reply before it has read everything
		defer close(sent)
		_, _ = io.WriteString(c.nc, request.String()) // the read fails too
	}()
	for i, q := range commands {
		var r reply
		if err == nil {
			r, err = p.decode(c, q)
		}
		if err != nil {
			r = reply{fate: unknown, why: err.Error()}
		} else if err = c.nc.SetDeadline(time.Now().Add(silence)); r.fate == senseless {
			err = fmt.Errorf("the reply is %q", r.why)
		}
		each(i, r)
	}
	if err != nil {
		c.close()
	}
	<-sent
	return err
}

// errorReply interprets an error line as docs/clients.md does.
func errorReply(q command, line string) reply {
	if strings.HasPrefix(line, "SERVER_ERROR corrupt") {
		return reply{fate: notApplied, why: line}
	}
	if r := q.judge(line); r.fate != definite || r.word == "NON_NUMERIC" {
		return r
	}
	return reply{fate: senseless, why: line}
}

func (c *client) textReply(q command) (reply, error) {
	line, err := c.line()
	switch {
	case err != nil:
		return reply{}, err
	case q.retrieves() && strings.HasPrefix(line, "VALUE "):
		return c.block(q, line)
	case strings.Contains(line, "ERROR"):
		return errorReply(q, line), nil
	}
	return q.judge(line), nil
}

// successOf is the reply of the text protocol to a command that succeeds without returning anything.
func successOf(q command) reply {
	return reply{word: cmp.Or(map[string]string{"delete": "DELETED", "touch": "TOUCHED"}[q.verb], "STORED")}
}

// missOf is the same for a command whose key is absent.
func missOf(q command) reply {
	switch {
	case q.retrieves():
		return reply{word: "END"}
	case q.verb == "replace" || q.verb == "append" || q.verb == "prepend":
		return reply{word: "NOT_STORED"}
	}
	return reply{word: "NOT_FOUND"}
}

func (q command) metaWire() string {
	switch q.verb {
	case "get":
		return "mg " + q.key + " v f\r\n"
	case "gets":
		return "mg " + q.key + " v f c t\r\n"
	case "gat":
		return fmt.Sprintf("mg %s v f T%d\r\n", q.key, q.ttl)
	case "touch":
		return fmt.Sprintf("mg %s T%d\r\n", q.key, q.ttl)
	case "delete":
		return "md " + q.key + "\r\n"
	case "incr", "decr":
		return fmt.Sprintf("ma %s v M%s D%d\r\n", q.key, strings.ToUpper(q.verb[:1]), q.delta)
	}
	modes := map[string]string{
		"set": "MS", "add": "ME", "replace": "MR", "append": "MA", "prepend": "MP", "cas": fmt.Sprint("C", q.token),
	}
	return fmt.Sprintf("ms %s %d F%d T%d %s\r\n%s\r\n", q.key, len(q.value), q.flags, q.ttl, modes[q.verb], q.value)
}

func (c *client) metaReply(q command) (reply, error) {
	line, err := c.line()
	switch {
	case err != nil:
		return reply{}, err
	case line == "HD":
		return successOf(q), nil
	case line == "EN" || line == "NF":
		return missOf(q), nil
	case line == "NS":
		return reply{word: "NOT_STORED"}, nil
	case line == "EX":
		return reply{word: "EXISTS"}, nil
	}
	var size int
	var left int64
	r := reply{word: "VALUE", metadata: metadata{hasFlags: q.retrieves(), hasExpiry: q.verb == "gets"}}
	fields, _ := fmt.Sscanf(line, "VA %d f%d c%d t%d", &size, &r.flags, &r.token, &left)
	if fields == 0 || r.hasFlags && fields < 2 || r.hasExpiry && fields < 4 {
		return errorReply(q, line), nil
	}
	if r.hasExpiry && left != -1 {
		r.expires = time.Now().Unix() + left
	}
	data := make([]byte, size+len("\r\n"))
	if _, err := io.ReadFull(c.in, data); err != nil {
		return reply{}, err
	}
	if r.value = string(data[:size]); !q.retrieves() {
		return q.judge(r.value), nil // a counter
	}
	return r, nil
}

var binaryOpcodes = map[string]byte{
	"get": 0x00, "gets": 0x00, "set": 0x01, "cas": 0x01, "add": 0x02, "replace": 0x03, "delete": 0x04, "incr": 0x05,
	"decr": 0x06, "append": 0x0e, "prepend": 0x0f, "touch": 0x1c, "gat": 0x1d, "login": 0x21,
}

const binaryHeaderBytes = 24

func (q command) binaryWire() string {
	order := binary.BigEndian
	var extras []byte
	var value string
	var token uint64
	switch q.verb {
	case "cas":
		token = q.token
		fallthrough
	case "set", "add", "replace":
		extras, value = order.AppendUint32(order.AppendUint32(nil, q.flags), uint32(q.ttl)), q.value
	case "append", "prepend", "login":
		value = q.value
	case "incr", "decr":
		const noInitialValue = 1<<32 - 1
		extras = order.AppendUint32(order.AppendUint64(order.AppendUint64(nil, q.delta), 0), noInitialValue)
	case "touch", "gat":
		extras = order.AppendUint32(nil, uint32(q.ttl))
	}
	header := make([]byte, binaryHeaderBytes)
	header[0], header[1], header[4] = 0x80, binaryOpcodes[q.verb], byte(len(extras))
	order.PutUint16(header[2:], uint16(len(q.key)))
	order.PutUint32(header[8:], uint32(len(extras)+len(q.key)+len(value)))
	order.PutUint64(header[16:], token)
	return string(header) + string(extras) + q.key + value
}

func (c *client) binaryReply(q command) (reply, error) {
	order, header := binary.BigEndian, make([]byte, binaryHeaderBytes)
	if _, err := io.ReadFull(c.in, header); err != nil {
		return reply{}, err
	}
	size, skipped := int(order.Uint32(header[8:])), int(header[4])+int(order.Uint16(header[2:]))
	if header[0] != 0x81 || header[1] != binaryOpcodes[q.verb] || skipped > size {
		return reply{fate: senseless, why: strconv.Quote(string(header))}, nil
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c.in, body); err != nil {
		return reply{}, err
	}
	value := body[skipped:]
	switch status := order.Uint16(header[6:]); {
	case status == 0 && q.retrieves() && header[4] != 4:
		return reply{fate: senseless, why: "a hit without flags"}, nil
	case status == 0 && q.retrieves():
		shown := metadata{hasFlags: true, flags: order.Uint32(body)}
		return reply{word: "VALUE", value: string(value), token: order.Uint64(header[16:]), metadata: shown}, nil
	case status == 0 && (q.verb == "incr" || q.verb == "decr") && len(value) == 8:
		return reply{word: "NUMBER", number: order.Uint64(value)}, nil
	case status == 0:
		return successOf(q), nil
	case status == 0x01:
		return missOf(q), nil
	case status == 0x02 && q.verb == "cas":
		return reply{word: "EXISTS"}, nil
	case status == 0x02 || status == 0x05:
		return reply{word: "NOT_STORED"}, nil
	case status == 0x06:
		return reply{word: "NON_NUMERIC"}, nil
	case status == 0x86:
		return reply{fate: notApplied, why: string(value)}, nil
	case status == 0x84:
		return reply{fate: unknown, why: string(value)}, nil
	default:
		return reply{fate: senseless, why: fmt.Sprintf("status %#x: %s", status, value)}, nil
	}
}

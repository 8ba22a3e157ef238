//go:build linux

package rig

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// Protocol translates commands into one of memcached's protocols, and its replies into those of the text protocol.
type Protocol struct {
	Name   string
	Encode func(Command) string
	decode func(*Client, Command) (Reply, error)
}

var (
	TextProtocol   = Protocol{"text", Command.Wire, (*Client).textReply}
	MetaProtocol   = Protocol{"meta", Command.metaWire, (*Client).metaReply}
	BinaryProtocol = Protocol{"binary", Command.binaryWire, (*Client).binaryReply}
)

func (q Command) Retrieves() bool { return q.Verb == "get" || q.Verb == "gets" || q.Verb == "gat" }

// Exchange sends a pipeline, and passes on each reply as it arrives. After an error the connection is closed, and the
// remaining replies have an unknown fate.
func (c *Client) Exchange(p Protocol, commands []Command, silence time.Duration, each func(int, Reply)) error {
	var request strings.Builder
	for _, q := range commands {
		request.WriteString(p.Encode(q))
	}
	err := c.Conn.SetDeadline(time.Now().Add(silence))
	sent := make(chan struct{})
	go func() { // the node may reply before it has read everything
		defer close(sent)
		_, _ = io.WriteString(c.Conn, request.String()) // the read fails too
	}()
	for i, q := range commands {
		var r Reply
		if err == nil {
			r, err = p.decode(c, q)
		}
		if err != nil {
			r = Reply{Fate: Unknown, Why: err.Error()}
		} else if err = c.Conn.SetDeadline(time.Now().Add(silence)); r.Fate == Senseless {
			err = fmt.Errorf("the reply is %q", r.Why)
		}
		each(i, r)
	}
	if err != nil {
		c.Close()
	}
	<-sent
	return err
}

// errorReply interprets an error line as docs/clients.md does.
func errorReply(q Command, line string) Reply {
	if strings.HasPrefix(line, "SERVER_ERROR corrupt") {
		return Reply{Fate: NotApplied, Why: line}
	}
	if r := q.Judge(line); r.Fate != Definite || r.Word == "NON_NUMERIC" {
		return r
	}
	return Reply{Fate: Senseless, Why: line}
}

func (c *Client) textReply(q Command) (Reply, error) {
	line, err := c.Line()
	switch {
	case err != nil:
		return Reply{}, err
	case q.Retrieves() && strings.HasPrefix(line, "VALUE "):
		return c.Block(q, line)
	case strings.Contains(line, "ERROR"):
		return errorReply(q, line), nil
	}
	return q.Judge(line), nil
}

// SuccessOf is the reply of the text protocol to a command that succeeds without returning anything.
func SuccessOf(q Command) Reply {
	return Reply{Word: cmp.Or(map[string]string{"delete": "DELETED", "touch": "TOUCHED"}[q.Verb], "STORED")}
}

// MissOf is the same for a command whose key is absent.
func MissOf(q Command) Reply {
	switch {
	case q.Retrieves():
		return Reply{Word: "END"}
	case q.Verb == "replace" || q.Verb == "append" || q.Verb == "prepend":
		return Reply{Word: "NOT_STORED"}
	}
	return Reply{Word: "NOT_FOUND"}
}

func (q Command) metaWire() string {
	switch q.Verb {
	case "get":
		return "mg " + q.Key + " v f\r\n"
	case "gets":
		return "mg " + q.Key + " v f c t\r\n"
	case "gat":
		return fmt.Sprintf("mg %s v f T%d\r\n", q.Key, q.TTL)
	case "touch":
		return fmt.Sprintf("mg %s T%d\r\n", q.Key, q.TTL)
	case "delete":
		return "md " + q.Key + "\r\n"
	case "incr", "decr":
		return fmt.Sprintf("ma %s v M%s D%d\r\n", q.Key, strings.ToUpper(q.Verb[:1]), q.Delta)
	}
	modes := map[string]string{
		"set": "MS", "add": "ME", "replace": "MR", "append": "MA", "prepend": "MP", "cas": fmt.Sprint("C", q.Token),
	}
	return fmt.Sprintf("ms %s %d F%d T%d %s\r\n%s\r\n", q.Key, len(q.Value), q.Flags, q.TTL, modes[q.Verb], q.Value)
}

func (c *Client) metaReply(q Command) (Reply, error) {
	line, err := c.Line()
	switch {
	case err != nil:
		return Reply{}, err
	case line == "HD":
		return SuccessOf(q), nil
	case line == "EN" || line == "NF":
		return MissOf(q), nil
	case line == "NS":
		return Reply{Word: "NOT_STORED"}, nil
	case line == "EX":
		return Reply{Word: "EXISTS"}, nil
	}
	var size int
	var left int64
	r := Reply{Word: "VALUE", Metadata: Metadata{HasFlags: q.Retrieves(), HasExpiry: q.Verb == "gets"}}
	fields, _ := fmt.Sscanf(line, "VA %d f%d c%d t%d", &size, &r.Flags, &r.Token, &left)
	if fields == 0 || r.HasFlags && fields < 2 || r.HasExpiry && fields < 4 {
		return errorReply(q, line), nil
	}
	if r.HasExpiry && left != -1 {
		r.Expires = time.Now().Unix() + left
	}
	data := make([]byte, size+len("\r\n"))
	if _, err := io.ReadFull(c.In, data); err != nil {
		return Reply{}, err
	}
	if r.Value = string(data[:size]); !q.Retrieves() {
		return q.Judge(r.Value), nil // a counter
	}
	return r, nil
}

var binaryOpcodes = map[string]byte{
	"get": 0x00, "gets": 0x00, "set": 0x01, "cas": 0x01, "add": 0x02, "replace": 0x03, "delete": 0x04, "incr": 0x05,
	"decr": 0x06, "append": 0x0e, "prepend": 0x0f, "touch": 0x1c, "gat": 0x1d, "login": 0x21,
}

const binaryHeaderBytes = 24

func (q Command) binaryWire() string {
	order := binary.BigEndian
	var extras []byte
	var value string
	var token uint64
	switch q.Verb {
	case "cas":
		token = q.Token
		fallthrough
	case "set", "add", "replace":
		extras, value = order.AppendUint32(order.AppendUint32(nil, q.Flags), uint32(q.TTL)), q.Value
	case "append", "prepend", "login":
		value = q.Value
	case "incr", "decr":
		const noInitialValue = 1<<32 - 1
		extras = order.AppendUint32(order.AppendUint64(order.AppendUint64(nil, q.Delta), 0), noInitialValue)
	case "touch", "gat":
		extras = order.AppendUint32(nil, uint32(q.TTL))
	}
	header := make([]byte, binaryHeaderBytes)
	header[0], header[1], header[4] = 0x80, binaryOpcodes[q.Verb], byte(len(extras))
	order.PutUint16(header[2:], uint16(len(q.Key)))
	order.PutUint32(header[8:], uint32(len(extras)+len(q.Key)+len(value)))
	order.PutUint64(header[16:], token)
	return string(header) + string(extras) + q.Key + value
}

func (c *Client) binaryReply(q Command) (Reply, error) {
	order, header := binary.BigEndian, make([]byte, binaryHeaderBytes)
	if _, err := io.ReadFull(c.In, header); err != nil {
		return Reply{}, err
	}
	size, skipped := int(order.Uint32(header[8:])), int(header[4])+int(order.Uint16(header[2:]))
	if header[0] != 0x81 || header[1] != binaryOpcodes[q.Verb] || skipped > size {
		return Reply{Fate: Senseless, Why: strconv.Quote(string(header))}, nil
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(c.In, body); err != nil {
		return Reply{}, err
	}
	value := body[skipped:]
	switch status := order.Uint16(header[6:]); {
	case status == 0 && q.Retrieves() && header[4] != 4:
		return Reply{Fate: Senseless, Why: "a hit without flags"}, nil
	case status == 0 && q.Retrieves():
		shown := Metadata{HasFlags: true, Flags: order.Uint32(body)}
		return Reply{Word: "VALUE", Value: string(value), Token: order.Uint64(header[16:]), Metadata: shown}, nil
	case status == 0 && (q.Verb == "incr" || q.Verb == "decr") && len(value) == 8:
		return Reply{Word: "NUMBER", Number: order.Uint64(value)}, nil
	case status == 0:
		return SuccessOf(q), nil
	case status == 0x01:
		return MissOf(q), nil
	case status == 0x02 && q.Verb == "cas":
		return Reply{Word: "EXISTS"}, nil
	case status == 0x02 || status == 0x05:
		return Reply{Word: "NOT_STORED"}, nil
	case status == 0x06:
		return Reply{Word: "NON_NUMERIC"}, nil
	case status == 0x86:
		return Reply{Fate: NotApplied, Why: string(value)}, nil
	case status == 0x84:
		return Reply{Fate: Unknown, Why: string(value)}, nil
	default:
		return Reply{Fate: Senseless, Why: fmt.Sprintf("status %#x: %s", status, value)}, nil
	}
}

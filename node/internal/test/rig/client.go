//go:build linux

package rig

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Patience is how long a client waits for a reply: longer than a node may take to say "outcome
// unknown" (KAI_REQUEST_TIMEOUT, 2 s).
const Patience = 4 * time.Second

// Command is one memcache command on one key.
type Command struct {
	Verb  string // get, gets, gat, set, add, replace, append, prepend, cas, incr, decr, delete, touch
	Key   string
	Value string
	Token uint64 // of cas
	Delta uint64 // of incr and decr
	TTL   int    // in seconds; beyond 30 days, a Unix time
	Flags uint32
}

// Fate is what is known about a command's effect.
type Fate uint8

const (
	Definite   Fate = iota // the reply says what happened
	NotApplied             // it had no effect, and never will
	Unknown                // it may have taken effect, or may still do so
	Senseless              // the reply is none that this command may get: a bug
)

// Reply is what came back. word is the reply's first word, with two exceptions: NUMBER for the new
// value of a counter, and NON_NUMERIC.
type Reply struct {
	Fate   Fate
	Word   string
	Value  string
	Token  uint64
	Number uint64
	Why    string // of fates other than definite: the line, or the error
	Metadata
}

// Metadata is what a hit has shown of a record besides its value.
type Metadata struct {
	HasFlags, HasExpiry bool
	Flags               uint32
	Expires             int64 // a Unix time, or 0 for never
}

// Client is one connection to one node, used by one goroutine.
type Client struct {
	Conn net.Conn
	In   *bufio.Reader
}

// Greeting prepares a new connection, for example with TLS and a password.
type Greeting func(net.Conn) (net.Conn, error)

// Greetings holds a greeting for each address that needs one.
var Greetings sync.Map

// Dial connects to an address, and sends its greeting if it has one.
func Dial(addr string) (*Client, error) {
	nc, err := net.DialTimeout("tcp", addr, Patience)
	if err != nil {
		return nil, err
	}
	if greet, ok := Greetings.Load(addr); ok {
		socket := nc
		if nc, err = greet.(Greeting)(socket); err != nil {
			_ = socket.Close()
			return nil, err
		}
	}
	return &Client{Conn: nc, In: bufio.NewReader(nc)}, nil
}

func (c *Client) Close() { _ = c.Conn.Close() }

// Wire is the command as bytes.
func (q Command) Wire() string {
	switch q.Verb {
	case "get", "gets", "delete":
		return q.Verb + " " + q.Key + "\r\n"
	case "touch":
		return fmt.Sprintf("touch %s %d\r\n", q.Key, q.TTL)
	case "gat":
		return fmt.Sprintf("gat %d %s\r\n", q.TTL, q.Key)
	case "incr", "decr":
		return fmt.Sprintf("%s %s %d\r\n", q.Verb, q.Key, q.Delta)
	case "cas":
		return fmt.Sprintf("cas %s %d %d %d %d\r\n%s\r\n", q.Key, q.Flags, q.TTL, len(q.Value), q.Token, q.Value)
	}
	return fmt.Sprintf("%s %s %d %d %d\r\n%s\r\n", q.Verb, q.Key, q.Flags, q.TTL, len(q.Value), q.Value)
}

// Do sends one command and awaits its reply. When the fate is unknown because the connection broke,
// ok is false and the client must be thrown away.
func (c *Client) Do(q Command) (r Reply, ok bool) {
	r, err := c.Try(q)
	if err != nil {
		return Reply{Fate: Unknown, Why: err.Error()}, false
	}
	return r, true
}

// Try is Do, but returns the error of a broken connection.
func (c *Client) Try(q Command) (Reply, error) {
	if err := c.Conn.SetDeadline(time.Now().Add(Patience)); err != nil {
		return Reply{}, err
	}
	if _, err := io.WriteString(c.Conn, q.Wire()); err != nil {
		return Reply{}, err
	}
	line, err := c.Line()
	if err != nil {
		return Reply{}, err
	}
	if strings.HasPrefix(line, "VALUE ") && (q.Verb == "get" || q.Verb == "gets") {
		return c.Block(q, line)
	}
	return q.Judge(line), nil
}

// Line reads one line of a reply, without its end.
func (c *Client) Line() (string, error) {
	line, err := c.In.ReadString('\n')
	return strings.TrimSuffix(line, "\r\n"), err
}

// Block reads the rest of a hit: "VALUE <key> <flags> <bytes>[ <token>]", the data, END.
func (c *Client) Block(q Command, line string) (Reply, error) {
	f := strings.Fields(line)
	if len(f) < 4 || f[1] != q.Key || q.Verb == "gets" && len(f) != 5 {
		return Reply{Fate: Senseless, Why: line}, nil
	}
	n, err := strconv.ParseUint(f[3], 10, 30)
	if err != nil {
		return Reply{Fate: Senseless, Why: line}, nil
	}
	flags, err := strconv.ParseUint(f[2], 10, 32)
	if err != nil {
		return Reply{Fate: Senseless, Why: line}, nil
	}
	r := Reply{Word: "VALUE", Metadata: Metadata{HasFlags: true, Flags: uint32(flags)}}
	if q.Verb == "gets" {
		if r.Token, err = strconv.ParseUint(f[4], 10, 64); err != nil {
			return Reply{Fate: Senseless, Why: line}, nil
		}
	}
	data := make([]byte, n+2)
	if _, err := io.ReadFull(c.In, data); err != nil {
		return Reply{}, err
	}
	end, err := c.Line()
	if err != nil {
		return Reply{}, err
	}
	if string(data[n:]) != "\r\n" || end != "END" {
		return Reply{Fate: Senseless, Why: fmt.Sprintf("%q behind the value, then %q", data[n:], end)}, nil
	}
	r.Value = string(data[:n])
	return r, nil
}

// Judge reads a reply of one line. The replies a command may get are those of protocol.txt, and the
// errors by which Kai says that it could not decide.
func (q Command) Judge(line string) Reply {
	allowed := map[string]string{
		"get": "END", "gets": "END", "set": "STORED", "add": "STORED NOT_STORED", "replace": "STORED NOT_STORED",
		"append": "STORED NOT_STORED", "prepend": "STORED NOT_STORED", "cas": "STORED EXISTS NOT_FOUND",
		"incr": "NOT_FOUND", "decr": "NOT_FOUND", "delete": "DELETED NOT_FOUND", "touch": "TOUCHED NOT_FOUND",
		"gat": "END",
	}
	counts := q.Verb == "incr" || q.Verb == "decr"
	if n, err := strconv.ParseUint(strings.TrimRight(line, " "), 10, 64); err == nil && counts {
		return Reply{Word: "NUMBER", Number: n}
	}
	switch {
	case line != "" && strings.Contains(" "+allowed[q.Verb]+" ", " "+line+" "):
		return Reply{Word: line}
	case counts && line == "CLIENT_ERROR cannot increment or decrement non-numeric value":
		return Reply{Word: "NON_NUMERIC"}
	case strings.HasPrefix(line, "SERVER_ERROR ") && strings.Contains(line, "(not applied)"),
		strings.HasPrefix(q.Verb, "get") && strings.HasPrefix(line, "CLIENT_ERROR unavailable (not applied)"):
		return Reply{Fate: NotApplied, Why: line}
	case strings.HasPrefix(line, "SERVER_ERROR ") && strings.Contains(line, "(outcome unknown)"):
		return Reply{Fate: Unknown, Why: line}
	}
	return Reply{Fate: Senseless, Why: line}
}

func (r Reply) String() string {
	switch {
	case r.Fate != Definite:
		return "unknown: " + r.Why
	case r.HasExpiry:
		return fmt.Sprintf("%q token %d flags %d expires %d", r.Value, r.Token, r.Flags, r.Expires)
	case r.Word == "VALUE":
		return fmt.Sprintf("%q token %d flags %d", r.Value, r.Token, r.Flags)
	case r.Word == "NUMBER":
		return strconv.FormatUint(r.Number, 10)
	}
	return r.Word
}

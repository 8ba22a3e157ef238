package fleet

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"kai/node/internal/test/fleet/history"
	"kai/node/internal/test/fleet/simnet"
)

const (
	clients = 3
	// A few keys are contended. The others are written rarely, so that no later write hides the loss of one.
	hotKeys, allKeys = 4, 96
	replyTimeout     = 8 * time.Second
)

var errRefused = errors.New("not applied")

func keyName(number int) string { return fmt.Sprint("key", number) }

// client speaks the text protocol through the load balancer, and records what it is told.
type client struct {
	fleet  *fleet
	random dice
	host   *simnet.Host
	via    *machine
	conn   net.Conn
	reader *bufio.Reader
	sent   time.Duration // the last command
}

func (f *fleet) newClient(random dice) *client {
	return &client{fleet: f, random: random, host: f.clientHost}
}

func (f *fleet) startClients() {
	if f.Quiet {
		return
	}
	for range clients {
		f.startClient(f.Pace, (*client).work)
	}
	if f.Flushes {
		f.startClient(2*time.Minute, func(c *client) { c.flush(pick(c.random, 0, 0, 20*time.Second)) })
	}
}

// startClient repeats a command with a mean pause, until stop is called or the run ends.
func (f *fleet) startClient(pause time.Duration, command func(*client)) (stop func()) {
	c, stopped := f.newClient(f.random.fork()), make(chan struct{})
	f.tasks.Go(func() {
		defer c.disconnect()
		for f.sleep(c.random.between(0, 2*pause)) {
			select {
			case <-stopped:
				return
			default:
			}
			if c.conn == nil || c.random.chance(10) {
				c.connect(c.balance())
			}
			if c.conn != nil && !f.paused.Load() {
				command(c)
			}
		}
	})
	return func() { close(stopped) }
}

// balance chooses a machine that passes the health check. Now and then it ignores the check, as a stale balancer does.
func (c *client) balance() *machine {
	machines := c.fleet.all()
	if !c.random.chance(15) {
		machines = slices.DeleteFunc(machines, func(m *machine) bool { return !m.ready.Load() })
	}
	if len(machines) == 0 {
		return nil
	}
	return pick(c.random, machines...)
}

func (c *client) connect(m *machine) {
	if c.disconnect(); m == nil {
		return
	}
	ctx, cancel := context.WithTimeout(c.fleet.ctx, time.Second)
	defer cancel()
	if conn, err := c.host.DialContext(ctx, "tcp", at(m.ip, clientPort)); err == nil {
		c.via, c.conn, c.reader = m, conn, bufio.NewReaderSize(conn, 1024)
	}
}

func (c *client) disconnect() {
	if c.conn != nil {
		_ = c.conn.Close() // it cannot fail
		c.conn = nil
	}
}

func (c *client) work() {
	d := c.random
	key := keyName(d.IntN(pick(d, hotKeys, allKeys)))
	switch roll := d.IntN(100); {
	case roll < 30:
		_ = c.get(key) // a failed read says nothing
	case roll < 45:
		first := d.IntN(allKeys - 8)
		_ = c.get(keyNames(first, first+8)...)
	case roll < 60:
		c.write(history.Op{Kind: history.Deleted, Key: key})
	case roll < 64:
		first := d.IntN(pick(d, hotKeys, allKeys-6))
		c.setQuietly(keyNames(first, first+6))
	default:
		c.set(key, pick(d, 0, 0, 0, 10*time.Second, 90*time.Second))
	}
}

// openSession stores a new key that soon expires.
func (c *client) openSession() {
	if c.set(fmt.Sprint("session", c.fleet.serial.Add(1)), max(10*time.Second, c.fleet.PurgeAfter/3)) {
		c.fleet.sessionKeys.Add(1)
	}
}

func keyNames(from, to int) (keys []string) {
	for ; from < to; from++ {
		keys = append(keys, keyName(from))
	}
	return keys
}

// ask sends a command and returns the first line of its reply.
func (c *client) ask(command string) (string, error) {
	if c.conn == nil {
		return "", errRefused
	}
	c.sent = c.fleet.now()
	_ = c.conn.SetDeadline(time.Now().Add(replyTimeout)) // neither can fail without the read failing too
	_, _ = c.conn.Write([]byte(command + "\r\n"))
	return c.line()
}

// line returns errRefused if the command has not been applied, and another error if that is unknown.
func (c *client) line() (string, error) {
	line, err := c.reader.ReadString('\n')
	line = strings.TrimSuffix(line, "\r\n")
	switch {
	case err != nil:
	case strings.Contains(line, "(not applied)"), strings.HasPrefix(line, "SERVER_ERROR corrupt") && c.fleet.damaged():
		err = fmt.Errorf("%w: %s", errRefused, line)
	case strings.Contains(line, "(outcome unknown)"):
		err = errors.New(line)
	default:
		c.fleet.checkGeneration(c.via, c.sent)
		return line, nil
	}
	c.disconnect()
	return "", err
}

func (c *client) unexpected(command, reply string) {
	c.fleet.fail(fmt.Errorf("%s answered %q with %q", c.via, command, reply))
}

func (c *client) get(keys ...string) error {
	f, command := c.fleet, "get "+strings.Join(keys, " ")
	call, found := f.now(), map[string]string{}
	line, err := c.ask(command)
	for ; err == nil && line != "END"; line, err = c.line() {
		fields := strings.Fields(line)
		if len(fields) != 4 || fields[0] != "VALUE" {
			c.unexpected(command, line)
			return errors.New(line)
		}
		if line, err = c.line(); err != nil {
			break
		}
		found[fields[1]] = strings.TrimRight(line, ".")
	}
	f.excuses(failedRead, err != nil)
	for _, key := range keys {
		op := history.Op{Kind: history.Miss, Key: key, Value: found[key], Call: call, Return: f.now(), Via: c.name()}
		if op.Value != "" {
			op.Kind = history.Hit
		} else if err != nil {
			continue
		}
		f.history.Add(op)
	}
	return err
}

func (c *client) name() string {
	if c.via == nil {
		return ""
	}
	return c.via.name
}

func (c *client) set(key string, ttl time.Duration) (stored bool) {
	return c.write(history.Op{Kind: history.Set, Key: key, Value: fmt.Sprint("v", c.fleet.serial.Add(1)), TTL: ttl})
}

// write sends a set or a delete, and reports whether it was acknowledged.
func (c *client) write(op history.Op) bool {
	f, command, success := c.fleet, "delete "+op.Key, "DELETED"
	if op.Kind == history.Set {
		data := op.Value + strings.Repeat(".", pick(c.random, 0, 40, 400))
		command, success = fmt.Sprintf("set %s 0 %d %d\r\n%s", op.Key, op.TTL/time.Second, len(data), data), "STORED"
	}
	op.Call, op.Via = f.now(), c.name()
	reply, err := c.ask(command)
	switch op.Return = f.now(); {
	case errors.Is(err, errRefused):
		f.count("writes refused")
		return false
	case err != nil:
		f.count("writes of unknown outcome")
		op.Return = history.Never
	case reply == "NOT_FOUND" && op.Kind == history.Deleted:
		op.Kind = history.Miss
	case reply != success:
		c.unexpected(command, reply)
	default:
		f.count("writes acknowledged")
	}
	f.excuses(unknownWrite, err != nil)
	f.history.Add(op)
	return err == nil
}

// setQuietly sends a pipeline that becomes an ordered batch. A failure does not say which set it belongs to.
func (c *client) setQuietly(keys []string) {
	f, command := c.fleet, ""
	var ops []history.Op
	for _, key := range keys {
		value := fmt.Sprint("v", f.serial.Add(1))
		ops = append(ops, history.Op{Kind: history.Set, Key: key, Value: value, Call: f.now(), Via: c.name()})
		command += fmt.Sprintf("ms %s %d q\r\n%s\r\n", key, len(value), value)
	}
	reply, err := c.ask(command + "mn")
	if err == nil && reply != "MN" {
		c.unexpected(command, reply)
	}
	for _, op := range ops {
		if op.Return = history.Never; err == nil {
			op.Return = f.now()
			f.count("writes acknowledged")
		}
		f.excuses(unknownWrite, err != nil)
		f.history.Add(op)
	}
}

// flush sends flush_all, unless an earlier one may still be pending: it would cancel that one.
func (c *client) flush(delay time.Duration) {
	f := c.fleet
	if c.conn == nil || f.flushing.Swap(true) {
		return
	}
	flush := history.Flush{Delay: delay, Call: f.now()}
	command := fmt.Sprint("flush_all ", int(flush.Delay/time.Second))
	f.log.Info(command, "via", c.via)
	reply, err := c.ask(command)
	switch flush.Return = f.now(); {
	case errors.Is(err, errRefused):
		f.flushing.Store(false)
		return
	case err != nil:
		f.note("flush of unknown outcome", "error", err)
		flush.Return = history.Never
	case reply != "OK":
		c.unexpected(command, reply)
	default:
		f.note("flush acknowledged")
	}
	f.history.AddFlush(flush)
	time.AfterFunc(flush.Delay+f.Skew+10*time.Second, func() { f.flushing.Store(false) })
}

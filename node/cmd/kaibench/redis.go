package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// redisName is a Redis primary with two replicas. Each syncs every write, and clients use only the primary.
const redisName = "redis-3"

// waiting ends the name of a Redis whose clients follow each write with WAIT 1.
const waiting = "-wait"

func isRedis(name string) bool { return strings.TrimSuffix(name, waiting) == redisName }

// The rivals of "kaibench sessions" are a primary with two replicas too, and speak Redis's protocol.
const valkeyName, kvrocksName = "valkey-3", "kvrocks-3"

func isRival(name string) bool { return name == valkeyName || name == kvrocksName }

// dialect is what a client speaks.
type dialect uint8

const (
	speaksMemcache dialect = iota
	speaksRedis
	speaksRedisWaiting    // WAIT follows writes
	speaksRedisWaitingAOF // WAITAOF follows writes; only sessions use it
)

func dialectOf(system string) dialect {
	return map[string]dialect{
		redisName: speaksRedis, redisName + waiting: speaksRedisWaiting,
		valkeyName: speaksRedisWaitingAOF, kvrocksName: speaksRedisWaiting,
	}[system]
}

// redis starts the servers of Redis, Valkey or Kvrocks, and waits until both replicas acknowledge a write.
func (s *system) redis(ctx context.Context, binary string) error {
	addrs, err := s.reserve(3)
	if err != nil {
		return err
	}
	for n := range max(1, len(s.zones)) { // the clients of all zones use the primary
		s.targets = append(s.targets, s.from(n, addrs[0]))
	}
	for n, addr := range addrs {
		name := fmt.Sprintf("%s-%c", s.name, 'a'+n)
		dir := s.dataDir(n, name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			return err
		}
		if err := s.run(name, exec.Command(binary, redisArgs(s.name, dir, addr, addrs[0])...)); err != nil {
			return err
		}
	}
	return s.await(ctx, time.Minute, s.targets, redisStores)
}

// redisArgs returns the arguments of the server at addr. It syncs every write, and replicates unless it is the primary.
func redisArgs(system, dir, addr, primary string) []string {
	host, port, _ := net.SplitHostPort(addr)
	primaryHost, primaryPort, _ := net.SplitHostPort(primary)
	args := []string{"--bind", host, "--port", port, "--dir", dir}
	replicate := []string{"--replicaof", primaryHost, primaryPort}
	if system == kvrocksName {
		// With group sync, a replica syncs once before each acknowledgement instead of once for each write.
		args = append(args, "--rocksdb.write_options.sync", "yes", "--replication-group-sync", "yes")
		replicate = []string{"--slaveof", primaryHost + " " + primaryPort}
	} else {
		// Protected mode refuses clients from loopback addresses other than 127.0.0.1.
		args = append(args, "--protected-mode", "no", "--save", "",
			"--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0")
	}
	if addr == primary {
		return args
	}
	return append(args, replicate...)
}

// redisStores reports whether the primary at addr and two replicas accept a write.
func redisStores(ctx context.Context, addr string) bool {
	nc, err := dialTarget(ctx, addr)
	if err != nil {
		return false
	}
	defer func() { _ = nc.Close() }()
	in := bufio.NewReader(nc)
	return redisExchange(nc, in, []byte("SET "+keyPrefix+"awake 1\r\n"), "+OK") == nil &&
		redisExchange(nc, in, []byte("WAIT 2 1000\r\n"), ":2") == nil
}

func redisVersion(binary string) string {
	out, _ := exec.Command(binary, "--version").Output()
	name, _, _ := strings.Cut(string(out), " sha=")
	return strings.Replace(name, "server v=", "", 1)
}

// appendBulkHead appends the line that precedes a string of n bytes.
func appendBulkHead(dst []byte, n int) []byte {
	return append(strconv.AppendInt(append(dst, '$'), int64(n), 10), crlf...)
}

// addRedis is add for Redis. WAIT travels with its write, so it costs no round trip of the client.
func (c *client) addRedis(q request) {
	command := "*2\r\n$3\r\nGET\r\n"
	if q.set {
		command = "*3\r\n$3\r\nSET\r\n"
	}
	c.out = append(appendKey(appendBulkHead(append(c.out, command...), keyLen), q.key), crlf...)
	if q.set {
		c.out = append(c.appendValue(appendBulkHead(c.out, c.value), q.key), crlf...)
	}
	if q.set && c.dialect == speaksRedisWaiting {
		c.out = append(c.out, "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$4\r\n2000\r\n"...)
	}
}

// redisReply is reply for Redis.
func (c *client) redisReply(q request) (outcome, error) {
	o, err := c.redisResult(q)
	if err != nil || !q.set || c.dialect != speaksRedisWaiting {
		return o, err
	}
	switch line, err := c.line(); {
	case err != nil:
		return broken, err
	case string(line) != ":1" && string(line) != ":2":
		c.tally.note(fmt.Errorf("WAIT returned %q", line))
		return refused, nil
	}
	return o, nil
}

func (c *client) redisResult(q request) (outcome, error) {
	line, err := c.line()
	switch {
	case err != nil:
		return broken, err
	case q.set && string(line) == "+OK":
		return stored, nil
	case !q.set && string(line) == "$-1":
		return miss, nil
	case bytes.HasPrefix(line, []byte("-")):
		c.tally.note(fmt.Errorf("%s", line))
		return refused, nil
	}
	var head [16]byte
	if q.set || !bytes.Equal(line, bytes.TrimSuffix(appendBulkHead(head[:0], c.value), crlf)) {
		return wrong, fmt.Errorf("unexpected reply from Redis: %q", line[:min(len(line), 80)])
	}
	for c.w-c.r < c.value+len(crlf) {
		if err := c.fill(); err != nil {
			return broken, err
		}
	}
	var key [keyLen]byte
	value := c.in[c.r:][:c.value]
	if c.r += c.value + len(crlf); !c.matches(appendKey(key[:0], q.key), value) {
		return wrong, nil
	}
	return hit, nil
}

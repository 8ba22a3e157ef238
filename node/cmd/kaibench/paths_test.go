package main

import (
	"bytes"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestPathsRejectsBadFlags(t *testing.T) {
	for _, args := range []string{
		"-rows text,udp", "-rounds 0", "-duration 0s", "-records 0", "-large-records 0", "-value 1",
		"-large-value 2000000",
	} {
		name, _, _ := strings.Cut(args, " ")
		_, err := parsePaths(strings.Fields(args), io.Discard)
		if !errors.As(err, new(usageError)) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

func TestPathsVerifyReplies(t *testing.T) {
	const key, other, refusal = "kaibench:00000000", "kaibench:00000001", "SERVER_ERROR unavailable\r\n"
	const value, counter = "VALUE " + key + " 0 17\r\n" + key + "\r\n", "VALUE " + key + " 0 1 9\r\n4\r\nEND\r\n"
	found := "\x81\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x15" + strings.Repeat("\x00", 16)
	for name, replies := range map[string][]string{ // only the first is right
		"get":      {value + "END\r\n", "END\r\n", refusal, "VALUE " + key + " 0 17\r\n" + other + "\r\nEND\r\n"},
		"set":      {"STORED\r\n", refusal},
		"meta":     {"VA 17 k" + key + " f0\r\n" + key + "\r\n", "EN\r\n", "VA 17 k" + key + "\r\n" + other + "\r\n"},
		"binary":   {found + key, found + other, found[:7] + "\x01" + found[8:] + key, found},
		"multiget": {strings.Repeat(value, multiGetKeys) + "END\r\n", value + "END\r\n"},
		"incr":     {"5\r\n", "NOT_FOUND\r\n", refusal},
		"cas":      {counter + "STORED\r\n", counter + refusal, "END\r\n"},
	} {
		row := pathRows[slices.IndexFunc(pathRows, func(row pathRow) bool { return row.name == name })]
		for n, reply := range replies {
			c := answeredBy(reply)
			if name != "set" {
				c.gets = 100
			}
			if ops, err := row.step(c); (err == nil) != (n == 0) || err == nil && ops == 0 {
				t.Errorf("%s, %q: %d operations, %v", name, reply, ops, err)
			}
		}
	}
	if ops, err := answeredBy(counter + "EXISTS\r\n").cas(); ops != 0 || err != nil {
		t.Errorf("a conflict: %d operations, %v", ops, err)
	}
	for updates := int64(3); updates <= 5; updates++ {
		if err := answeredBy(counter).checkCounters(updates); (err == nil) != (updates == 4) {
			t.Errorf("a counter of 4 after %d updates: %v", updates, err)
		}
	}
}

// answeredBy returns a client with one key, whose connection has the given replies.
func answeredBy(replies string) *pathClient {
	c := Load{Targets: []string{"none"}, Conns: 1, Keys: 1, ValueBytes: keyLen}.clients()[0]
	c.nc = cannedConn{replies: strings.NewReader(replies)}
	return &pathClient{client: c}
}

type cannedConn struct {
	net.Conn
	replies io.Reader
}

func (c cannedConn) Read(p []byte) (int, error) { return c.replies.Read(p) }
func (cannedConn) Write(p []byte) (int, error)  { return len(p), nil }

func TestPathsVerifyExports(t *testing.T) {
	want := pathData{records: 3, value: 137}.lines()
	changed := bytes.Replace(want[2], []byte(`"}`), []byte(`x"}`), 1)
	for n, export := range [][][]byte{ // only the first is right
		{want[2], want[0], want[1]}, want[:2], {want[0], want[1], changed}, {want[0], want[1], want[1], want[2]},
	} {
		if err := sameLines(bytes.Join(export, nil), want); (err == nil) != (n == 0) {
			t.Errorf("export %d: %v", n, err)
		}
	}
}

func TestPathsTableTakesRatiosWithinRounds(t *testing.T) {
	table := &pathsTable{note: io.Discard}
	for _, slowdown := range []time.Duration{1, 2, 10} {
		second := slowdown * time.Second
		table.add("text", thisBuild, pathTurn{4000, 1000, second, second, 0})
		table.add("meta", thisBuild, pathTurn{2000, 1000, second, second, second / 10})
		table.add("meta", earlierBuild, pathTurn{500, 1000, second, second, 0})
	}
	var out strings.Builder
	err := table.print(&out)
	const want = "text 2000 2 500 500 0 - - 1.00 1.00 text meta 1000 1 1000 1000 100 4.00 0.25 0.50 2.00 text"
	if err != nil || !strings.HasSuffix(strings.Join(strings.Fields(out.String()), " "), want) {
		t.Errorf("%v\n%s", err, &out)
	}
}

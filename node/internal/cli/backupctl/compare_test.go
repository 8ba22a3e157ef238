package backupctl

import (
	"bufio"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"kai/node/internal/cli/datactl"
	"kai/node/record"
)

// compareWithReply compares a record with a server that answers exactly one request.
func compareWithReply(t *testing.T, key string, r record.Record, request, reply string) Comparison {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		server, err := l.Accept()
		if err != nil {
			return
		}
		defer server.Close()
		if line, _ := bufio.NewReader(server).ReadString('\n'); line == request+"\r\n" {
			_, _ = io.WriteString(server, reply)
		}
	}()
	reader, err := datactl.Server{Addr: l.Addr().String(), Timeout: 10 * time.Second}.Reader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	c := comparer{node: reader, pending: map[string]record.Record{}}
	if err := errors.Join(c.add(t.Context(), item(key, r)), c.flush(t.Context())); err != nil {
		t.Fatal(err)
	}
	return c.result
}

func TestDrillComparesKeysWithWhiteSpace(t *testing.T) {
	for _, c := range []struct{ key, request, reply string }{
		{"a\tb", "mg YQli b f t v", "VA 1 f7 t-1\r\nx\r\n"},
		{"a\rb", "mg YQ1i b f t v", "VA 1 f7 t-1\r\nx\r\n"},
		{"a b", "mg YSBi b f t v", "VA 1 f7 t-1\r\nx\r\n"},
		{"東京\u3000駅", "gets 東京\u3000駅", "VALUE 東京\u3000駅 7 1 5\r\nx\r\nEND\r\n"},
	} {
		if got := compareWithReply(t, c.key, value, c.request, c.reply); got.Compared != 1 || got.Different != 0 {
			t.Errorf("%q: %+v", c.key, got)
		}
	}
}

func TestDrillFindsDifferences(t *testing.T) {
	for name, c := range map[string]struct {
		record              record.Record
		reply               string
		compared, different int64
	}{
		"other value": {value, "VALUE k 7 1 5\r\ny\r\n", 1, 1},
		"other flags": {value, "VALUE k 8 1 5\r\nx\r\n", 1, 1},
		"absent":      {value, "", 1, 1},
		"expired":     {record.Record{Kind: record.Value, Expiry: 1}, "", 1, 0},
		"deleted":     {record.Record{Kind: record.Tombstone}, "", 0, 0},
		"resurrected": {record.Record{Kind: record.Tombstone}, "VALUE k 0 0 5\r\n\r\n", 0, 1},
	} {
		got := compareWithReply(t, "k", c.record, "gets k", c.reply+"END\r\n")
		if got.Compared != c.compared || got.Different != c.different {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

package backupctl

import (
	"bufio"
	"errors"
	"io"
	"net"
	"testing"

	"kai/node/record"
)

func compareWithReply(t *testing.T, key string, r record.Record, reply string) Comparison {
	client, server := net.Pipe()
	defer client.Close()
	go func() {
		defer server.Close()
		if line, _ := bufio.NewReader(server).ReadString('\n'); line == "get "+key+"\r\n" {
			_, _ = io.WriteString(server, reply+"END\r\n")
		}
	}()
	c := newComparer(client)
	if err := errors.Join(c.add(item(key, r)), c.flush()); err != nil {
		t.Fatal(err)
	}
	return c.result
}

func TestDrillComparesKeysWithWhiteSpace(t *testing.T) {
	for _, key := range []string{"a\tb", "a\rb", "東京\u3000駅"} {
		got := compareWithReply(t, key, value, "VALUE "+key+" 7 1\r\nx\r\n")
		if got.Compared != 1 || got.Different != 0 {
			t.Errorf("%q: %+v", key, got)
		}
	}
}

func TestDrillFindsDifferences(t *testing.T) {
	for name, c := range map[string]struct {
		record              record.Record
		reply               string
		compared, different int64
	}{
		"other value": {value, "VALUE k 7 1\r\ny\r\n", 1, 1},
		"other flags": {value, "VALUE k 8 1\r\nx\r\n", 1, 1},
		"absent":      {value, "", 1, 1},
		"expired":     {record.Record{Kind: record.Value, Expiry: 1}, "", 1, 0},
		"deleted":     {record.Record{Kind: record.Tombstone}, "", 0, 0},
		"resurrected": {record.Record{Kind: record.Tombstone}, "VALUE k 0 0\r\n\r\n", 0, 1},
	} {
		got := compareWithReply(t, "k", c.record, c.reply)
		if got.Compared != c.compared || got.Different != c.different {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

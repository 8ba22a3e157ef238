package main

import (
	"encoding/json"
	"net"
	"os"
	"strings"
	"testing"
)

func TestRedisRepliesAreVerified(t *testing.T) {
	get, set := request{key: 7}, request{key: 7, set: true}
	for name, c := range map[string]struct {
		q     request
		reply string
		want  outcome
	}{
		"correct":        {get, "$17\r\nkaibench:00000007\r\n", hit},
		"absent":         {get, "$-1\r\n", miss},
		"other value":    {get, "$17\r\nkaibench:00000008\r\n", wrong},
		"short value":    {get, "$3\r\nkai\r\n", wrong},
		"replicated":     {set, "+OK\r\n:1\r\n", stored},
		"not replicated": {set, "+OK\r\n:0\r\n", refused},
		"not stored":     {set, "-MISCONF\r\n:2\r\n", refused},
		"no answer":      {set, "+OK\r\n", broken},
	} {
		client := Load{Targets: []string{""}, Conns: 1, ValueBytes: keyLen, dialect: speaksRedisWaiting}.clients()[0]
		var server net.Conn
		client.nc, server = net.Pipe()
		go func() {
			_, _ = server.Write([]byte(c.reply))
			_ = server.Close()
		}()
		if got, _ := client.reply(c.q); got != c.want {
			t.Errorf("%s: outcome %d, want %d", name, got, c.want)
		}
		client.close()
	}
}

func TestRealRedis(t *testing.T) {
	if os.Getenv("KAI_E2E") == "" || missing(redisName, "redis-server") != "" {
		t.Skip("SKIPPED: needs KAI_E2E=1 and redis-server")
	}
	var out, note strings.Builder
	args := strings.Fields("compare -systems redis-3,redis-3-wait -rounds 1 -duration 1s -keys 300 -conns 3 " +
		"-rates 200 -wake 0 -o json")
	code := command(t.Context(), append(args, "-dir", t.TempDir()), &out, &note)
	var r report
	if err := json.Unmarshal([]byte(out.String()), &r); code != exitOK || err != nil || len(r.Cells) != 6 {
		t.Fatalf("exit %d, %v, %d cells:\n%s", code, err, len(r.Cells), &note)
	}
	for _, c := range r.Cells {
		if res := c.Result; res.Hits == 0 || res.Set.Count == 0 || res.Errors() > 0 {
			t.Errorf("%s, %s: %+v", c.System, c.column(), res)
		}
	}
}

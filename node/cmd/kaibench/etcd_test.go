package main

import (
	"encoding/json"
	"net"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc"
)

func TestEtcdRepliesAreVerified(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	key, other, replies := appendKey(nil, 7), appendKey(nil, 8), make(chan []byte, 1)
	server := grpc.NewServer(grpc.ForceServerCodec(rawCodec{}),
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			var got []byte
			if err := stream.RecvMsg(&got); err != nil || string(got) != "\x0a\x11kaibench:00000007" {
				t.Errorf("a linearizable read sets only the key; got %q, %v", got, err)
			}
			reply := <-replies
			return stream.SendMsg(&reply)
		}))
	go func() { _ = server.Serve(ln) }()
	defer server.Stop()

	found := func(key, value []byte) []byte {
		return appendField(nil, fieldKVs, appendField(appendField(nil, fieldKey, key), fieldValue, value))
	}
	l := Load{Targets: []string{ln.Addr().String()}, Conns: 1, ValueBytes: keyLen}
	err = l.withEtcd(func(all []*etcdClient) error {
		for name, c := range map[string]struct {
			reply []byte
			want  outcome
		}{
			"correct":     {found(key, key), hit},
			"absent":      {nil, miss},
			"other key":   {found(other, key), wrong},
			"other value": {found(key, other), wrong},
			"short value": {found(key, key[:3]), wrong},
		} {
			replies <- c.reply
			if got, err := all[0].call(t.Context(), request{key: 7}); err != nil {
				return err
			} else if got != c.want {
				t.Errorf("%s: outcome %d, want %d", name, got, c.want)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestRealEtcd runs closed and open loops against three real members.
func TestRealEtcd(t *testing.T) {
	if os.Getenv("KAI_E2E") == "" || missing(etcdName, "etcd") != "" {
		t.Skip("SKIPPED: needs KAI_E2E=1 and etcd")
	}
	var out, note strings.Builder
	args := strings.Fields("compare -systems etcd-3 -rounds 1 -duration 1s -keys 300 -conns 3 -rates 200 -wake 0 -o json")
	code := command(t.Context(), append(args, "-dir", t.TempDir()), &out, &note)
	var r report
	if err := json.Unmarshal([]byte(out.String()), &r); code != exitOK || err != nil || len(r.Cells) != 3 {
		t.Fatalf("exit %d, %v, %d cells:\n%s", code, err, len(r.Cells), &note)
	}
	for _, c := range r.Cells {
		if res := c.Result; res.Hits == 0 || res.Set.Count == 0 || res.Errors() > 0 {
			t.Errorf("%s: %+v", c.column(), res)
		}
	}
}

package peer

import (
	"testing"
	"time"

	"kai/node/internal/wire/message"
	"kai/node/record"
)

// Builds of two versions talk: what both know is sent, whatever is newer is answered Unsupported at once.
func TestOlderBuild(t *testing.T) {
	old, moving := [2]uint8{message.Oldest, message.Oldest}, [2]uint8{message.Oldest, message.Moving}
	requests := map[string]message.Request{
		"read":         read("key"),
		"accept":       accept("key"),
		"read many":    {Kind: message.ReadMany, Items: message.AppendItem(nil, message.Item{Epoch: 1, Key: []byte("key")}), Timeout: 5 * time.Second},
		"sums":         {Kind: message.Sums, Timeout: 5 * time.Second},
		"first look":   {Kind: message.Sums, Digest: true, Timeout: 5 * time.Second},
		"flush":        {Kind: message.Flush, Timeout: 5 * time.Second},
		"internal key": read(string(make([]byte, record.MaxKey+1))),
		"set":          {Kind: message.Mutate, Key: []byte("key"), Op: record.Op{Kind: record.Set}, Timeout: 5 * time.Second},
		"restore":      {Kind: message.Mutate, Key: []byte("key"), Op: record.Op{Kind: record.Restore}, Timeout: 5 * time.Second},
	}
	since := map[string]uint8{"read many": message.Moving, "sums": message.Moving, "internal key": message.Moving, "restore": message.Moving,
		"first look": message.Gathering, "flush": message.Gathering}
	for _, c := range []struct {
		name           string
		client, server [2]uint8
	}{{"new to new", versions, versions}, {"new to old", versions, old}, {"old to new", old, versions}, {"new to the one before", versions, moving}} {
		s := newStore()
		go s.commit(t.Context())
		r := start(t, ClientOptions{speak: c.client}, ServerOptions{Handler: s, speak: c.server}, true)
		for name, q := range requests {
			want := message.OK
			if since[name] > min(c.client[1], c.server[1]) {
				want = message.Unsupported
			}
			o := r.ask(q)
			r.client.Flush()
			if got := o.status(); got != want {
				t.Errorf("%s, %s: %s, want %s", c.name, name, got, want)
			}
		}
		r.stop()
	}
}

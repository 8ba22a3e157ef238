package keyspace

import (
	"slices"
	"testing"

	"kai/node/internal/base/caller"
	"kai/node/internal/frontend/hotkeys"
	"kai/node/internal/replication/session"
	"kai/node/record"
)

func TestOnlyClientSessionsAreSampled(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		f.a.opts.Sampler = hotkeys.New()
		client, internal := f.a.Open(session.Client{Caller: new(caller.Caller)}), f.a.Session()
		results := make([]record.Result, 1000)
		client.Execute(slices.Repeat([]record.Op{{Key: []byte("client")}}, len(results)), results)
		internal.Execute(slices.Repeat([]record.Op{{Key: []byte("probe")}}, len(results)), results)
		if hot := f.a.opts.Sampler.Report(10).Hot; len(hot) != 1 || string(hot[0].Key) != "client" {
			t.Errorf("sampled: %+v", hot)
		}
	})
}

package memcache

import (
	"context"
	"io"
	"testing"

	"kai/node/internal/base/caller"
)

// slowFlush is an Admin whose FlushAll takes as long as it may.
type slowFlush struct {
	*model
	began chan struct{}
}

func (a slowFlush) FlushAll(ctx context.Context, _ caller.Erasure) error {
	close(a.began)
	<-ctx.Done()
	return ctx.Err()
}

// TestDrainEndsFlushAll: a flush_all, which may take minutes, does not keep the server from ending.
func TestDrainEndsFlushAll(t *testing.T) {
	a := slowFlush{newModel(), make(chan struct{})}
	o := permissive(a.model)
	o.Admin = a
	addr, stop, done := serving(t, o)
	nc := dial(t, addr)
	io.WriteString(nc, "flush_all\r\n")
	<-a.began
	stop()
	expect(t, nc, "SERVER_ERROR flush_all failed (outcome unknown)\r\n")
	if err := <-done; err != nil {
		t.Errorf("Serve: %v", err)
	}
}

package node

import (
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/test/testwait"
)

// A client is idle at the signal, and keeps sending. The stop ends the quorum, but must not drop its writes.
func TestStopOfTheOnlyNodeKeepsANoreplyStream(t *testing.T) {
	t.Parallel()
	dir, bucket := t.TempDir(), "KAI_BACKUP_URL=file://"+t.TempDir()
	addr, stop := alone(t, dir, bucket, "KAI_PARTITIONS=2")
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = nc.Close() }()
	var sent atomic.Int64
	failed := make(chan struct{})
	go func() {
		defer close(failed)
		for ; ; time.Sleep(50 * time.Millisecond) {
			if _, err := fmt.Fprintf(nc, "set k%d 0 0 1 noreply\r\nv\r\n", sent.Load()); err != nil {
				return
			}
			sent.Add(1)
		}
	}()
	testwait.Until(t, "a write is stored", func() bool {
		return strings.HasPrefix(ask(t, addr, "get k3\r\n"), "VALUE")
	})
	stop()
	<-failed

	addr, _ = alone(t, dir, bucket, "KAI_PARTITIONS=2")
	for i := range sent.Load() - 1 { // the last write may have crossed the reset
		if reply := ask(t, addr, fmt.Sprintf("get k%d\r\n", i)); !strings.HasPrefix(reply, "VALUE") {
			t.Fatalf("write %d of %d is lost: %q", i, sent.Load(), reply)
		}
	}
}

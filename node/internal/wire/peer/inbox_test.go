package peer

import (
	"io"
	"testing"

	"kai/node/internal/wire/message"
)

// TestLargeBuffersAreGivenBack: a quiet link reads four times a second. What one large value took must not lie there for a minute, on each of a node's links.
func TestLargeBuffersAreGivenBack(t *testing.T) {
	r, w := io.Pipe()
	defer r.Close()
	go func() {
		_, _ = w.Write(message.AppendControl(nil, typePing, 1, make([]byte, 32<<20)))
		for {
			if _, err := w.Write(message.AppendControl(nil, typePing, 1, nil)); err != nil {
				return
			}
		}
	}()
	in := &inbox{src: r, maxFrame: message.MaxFrame(64 << 20), count: new(counters)}
	frames := 0
	for frames < 1+20 {
		if err := in.fill(); err != nil {
			t.Fatal(err)
		}
		for frame, _ := in.next(); frame != nil; frame, _ = in.next() {
			frames++
		}
	}
	if cap(in.buf) > keepBuffer {
		t.Errorf("a buffer of %d MiB after %d small frames", cap(in.buf)>>20, frames-1)
	}
}

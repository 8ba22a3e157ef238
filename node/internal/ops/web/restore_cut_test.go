package web

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/iotest"

	"kai/node/console"
)

func TestFailedBodyIsNotItsEnd(t *testing.T) {
	body := console.AppendRecord(nil, []byte("a"), []byte("one"))
	for n := range body {
		cut := io.MultiReader(bytes.NewReader(body[:n]), iotest.ErrReader(fmt.Errorf("connection lost: %w", io.EOF)))
		if _, _, err := nextRecord(cut, 100); err == nil || errors.Is(err, io.EOF) {
			t.Errorf("after %d bytes: %v", n, err)
		}
	}
}

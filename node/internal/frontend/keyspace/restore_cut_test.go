package keyspace

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestRestoreTakesNoFailureForItsEnd(t *testing.T) {
	withFake(t, func(t *testing.T, f *fake) {
		lost := fmt.Errorf("connection lost: %w", io.EOF)
		next := func() (key, enc []byte, err error) { return nil, nil, lost }
		if _, err := f.a.restorer().Restore(t.Context(), merge, next); !errors.Is(err, lost) {
			t.Errorf("got %v, want %v", err, lost)
		}
	})
}

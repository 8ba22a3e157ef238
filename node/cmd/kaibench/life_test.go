package main

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestLifeRejectsBadFlags(t *testing.T) {
	for _, args := range []string{
		"-data 1MB", "-data much", "-values 1", "-memory lots", "-delay 0s", "-duration 0s", "-limit 0s", "-rounds 0",
	} {
		name, _, _ := strings.Cut(args, " ")
		_, err := parseLife(strings.Fields(args), io.Discard)
		if !errors.As(err, new(usageError)) || !strings.HasPrefix(err.Error(), name) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

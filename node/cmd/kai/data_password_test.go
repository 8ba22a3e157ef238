package main

import (
	"strings"
	"testing"
)

func TestPaddedPasswordRaisesAWarning(t *testing.T) {
	for auth, want := range map[string]bool{"app:two words": false, "app:trailing ": true} {
		var stderr strings.Builder
		a := app{stderr: &stderr, environ: map[string]string{"KAI_CLI_AUTH": auth}}
		if _, err := a.server(&dataFlags{}); err != nil || strings.Contains(stderr.String(), "white space") != want {
			t.Errorf("%q: %v, %q", auth, err, stderr.String())
		}
	}
}

// Package testwait gives tests one bounded wait to use in place of sleeps.
package testwait

import (
	"testing"
	"time"
)

// limit is generous because it only bounds a failing test.
const limit = 2 * time.Minute

// Until polls done until it returns true, and fails the test if that takes too long.
func Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %s waiting until %s", limit, what)
		}
	}
}

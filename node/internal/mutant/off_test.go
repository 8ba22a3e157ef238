//go:build !mutants

package mutant

import "testing"

func TestNormalBuildIgnoresSwitches(t *testing.T) {
	if Disables(^uint16(0), 1) {
		t.Fatal("a safety rule was turned off without the build tag")
	}
}

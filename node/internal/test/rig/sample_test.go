//go:build linux

package rig

import (
	"fmt"
	"testing"
)

func TestSamplesHaveTheirShareAndVary(t *testing.T) {
	var first, both int
	for i := range 2000 {
		trial := fmt.Sprint("trial-", i)
		if !(Sample{oneIn: 1}).Has(trial) {
			t.Fatalf("the whole sweep lacks %s", trial)
		}
		if (Sample{oneIn: 20, seed: 1}).Has(trial) {
			first++
			if (Sample{oneIn: 20, seed: 2}).Has(trial) {
				both++
			}
		}
	}
	if first < 70 || first > 130 || both > 20 {
		t.Errorf("one in 20 of 2,000 trials gives %d, of which the next seed repeats %d", first, both)
	}
}

//go:build linux

package rig

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"strconv"
	"testing"
)

// Sample selects one in so many trials of a sweep. It goes by their names, because they start in no fixed order.
type Sample struct{ oneIn, seed uint64 }

// SampleOf returns the sample that KAI_E2E_SAMPLE and KAI_E2E_SEED ask for. By default it has every trial.
func SampleOf(t *testing.T) Sample {
	setting := cmp.Or(os.Getenv("KAI_E2E_SAMPLE"), "1")
	oneIn, err := strconv.ParseUint(setting, 10, 64)
	if err != nil || oneIn == 0 {
		t.Fatalf("KAI_E2E_SAMPLE=%q must be a positive number, such as 20 for one trial in 20", setting)
	}
	s := Sample{oneIn: oneIn}
	if s.Partial() {
		s.seed = Seed(t)
		t.Logf("playing the sample KAI_E2E_SAMPLE=%d KAI_E2E_SEED=%d", s.oneIn, s.seed)
	}
	return s
}

// Partial reports whether the sample omits trials.
func (s Sample) Partial() bool { return s.oneIn > 1 }

// Has reports whether the sample includes the named trial.
func (s Sample) Has(trial string) bool {
	sum := sha256.Sum256(fmt.Append(nil, s.seed, " ", trial))
	return binary.BigEndian.Uint64(sum[:])%s.oneIn == 0
}

//go:build linux && (amd64 || arm64)

package disk

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"strconv"
	"testing"

	"kai/node/internal/test/rig"
)

// sample selects one in so many trials of a sweep. It goes by their names, because they start in no fixed order.
type sample struct{ oneIn, seed uint64 }

// sampleOf returns the sample that KAI_E2E_SAMPLE and KAI_E2E_SEED ask for. By default it has every trial.
func sampleOf(t *testing.T) sample {
	setting := cmp.Or(os.Getenv("KAI_E2E_SAMPLE"), "1")
	oneIn, err := strconv.ParseUint(setting, 10, 64)
	if err != nil || oneIn == 0 {
		t.Fatalf("KAI_E2E_SAMPLE=%q must be a positive number, such as 20 for one trial in 20", setting)
	}
	s := sample{oneIn: oneIn}
	if oneIn > 1 {
		s.seed = rig.Seed(t)
		t.Logf("playing the sample KAI_E2E_SAMPLE=%d KAI_E2E_SEED=%d", s.oneIn, s.seed)
	}
	return s
}

func (s sample) has(trial string) bool {
	sum := sha256.Sum256(fmt.Append(nil, s.seed, " ", trial))
	return binary.BigEndian.Uint64(sum[:])%s.oneIn == 0
}

func TestSamplesHaveTheirShareAndVary(t *testing.T) {
	var first, both int
	for i := range 2000 {
		trial := fmt.Sprint("trial-", i)
		if !(sample{oneIn: 1}).has(trial) {
			t.Fatalf("the whole sweep lacks %s", trial)
		}
		if (sample{oneIn: 20, seed: 1}).has(trial) {
			first++
			if (sample{oneIn: 20, seed: 2}).has(trial) {
				both++
			}
		}
	}
	if first < 70 || first > 130 || both > 20 {
		t.Errorf("one in 20 of 2,000 trials gives %d, of which the next seed repeats %d", first, both)
	}
}

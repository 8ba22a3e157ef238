package moveplan

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestInvalidPlansAreRefused(t *testing.T) {
	for _, c := range [][3]string{
		{"django", "a:1", "--library must be"},
		{dalli, "", "name each"},
		{other, "a:1 b:1", "stop the application's writes"},
		{dalli, "a:1 a:1", "twice"},
		{dalli, "kai:1", "twice"},
		{dalli, "a:65536", "HOST:PORT"},
		{dalli, `a"b:1`, "HOST:PORT"},
	} {
		if err := (Plan{c[0], "kai:1", strings.Fields(c[1])}).Validate(); !strings.Contains(fmt.Sprint(err), c[2]) {
			t.Errorf("%q: %v", c, err)
		}
	}
}

func TestOnlyAWholeStateIsDecoded(t *testing.T) {
	s := State{Copying, 0, Plan{dalli, "kai:1", []string{"a:1", "[::1]:2"}}}.At(Switched).At(Finished)
	text := s.Encode()
	if got, err := Decode(text); err != nil || !reflect.DeepEqual(got, s) || got.Epoch != 1 {
		t.Errorf("%+v, %v", got, err)
	}
	for end := range len(text) {
		if _, err := Decode(text[:end]); err == nil {
			t.Errorf("%q was accepted", text[:end])
		}
	}
}

// The numbers of keys are those of the manual.
func TestSpreadFindsAnOmittedServer(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for servers, keys := range map[int]int{2: 1000, 10: 40_000} {
		for _, named := range []int{servers - 1, servers} {
			spread := Spread{Plan: Plan{Library: pymemcache, Sources: make([]string, named)}}
			for range keys {
				scores := make([]float64, servers)
				for i := range scores {
					scores[i] = random.Float64()
				}
				if winner := slices.Index(scores, slices.Max(scores)); winner < named {
					spread.Add(winner, uint32(math.Pow(scores[winner], float64(named))*math.MaxUint32))
				}
			}
			if got := spread.OmitsSource(); got != (named < servers) {
				t.Errorf("%d of %d servers: %v", named, servers, got)
			}
		}
	}
}

//go:build linux && (amd64 || arm64)

package trials

import (
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/console"
)

// TestServiceIsOwed names each node by a letter. The nodes x and y have started after the death, if there was one.
func TestServiceIsOwed(t *testing.T) {
	for _, c := range []struct {
		name, sets, healthy, dead string
		replicas, quorum          int
		owed                      bool
	}{
		{"one node is down", "abc bca", "ab", "", 3, 2, true},
		{"two nodes are down", "abc", "a", "", 3, 2, false},
		{"two are down that share no partition", "abc abd", "ab", "", 3, 2, true},
		{"one partition has both", "abc acd", "ab", "", 3, 2, false},
		{"two of five replicas are down", "abcde", "abc", "", 5, 3, true},
		{"writes need every replica", "abc", "ab", "", 3, 3, false},
		{"a pair", "ab", "ab", "", 3, 2, true},
		{"half of a pair", "ab", "a", "", 3, 2, false},
		{"no cluster", "", "ab", "", 3, 2, false},
		{"a lost replacement had the dead member's place", "abx", "ab", "c", 3, 2, true},
		{"a lost replacement had a live member's place", "xbc", "ab", "c", 3, 2, true},
		{"a lost newcomer had joined before the death", "xbc", "ab", "", 3, 2, false},
		{"a survivor fails before the repair", "abc", "bx", "c", 3, 2, false},
		{"a survivor and the replacement fail after it", "abx", "b", "c", 3, 2, false},
		{"two replacements fail", "xyc", "ab", "c", 3, 2, false},
	} {
		v := quorumView{replicas: c.replicas, quorum: c.quorum, healthy: strings.Split(c.healthy, "")}
		if c.dead != "" {
			v.vacancy = vacancy{dead: c.dead, known: strings.Split("abcde", "")}
		}
		for set := range strings.FieldsSeq(c.sets) {
			v.sets = append(v.sets, strings.Split(set, ""))
		}
		if v.owed() != c.owed {
			t.Errorf("%s: service is owed: %t, want %t", c.name, !c.owed, c.owed)
		}
	}
}

func TestServiceCountsBothHalvesOfAMove(t *testing.T) {
	got := replicaSets(console.Ownership{
		Partitions: 2, Replicas: 2, Nodes: []string{"a", "b", "c"}, Owners: []byte{1, 0, 0, 0, 2, 0, 255, 255},
		Moves: []console.PartitionMove{{Partition: 1, To: []int{2, 0}}},
	})
	if want := [][]string{{"b", "a"}, {"c"}, {"c", "a"}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the sets are %v, want %v", got, want)
	}
}

// TestServiceMayBeSlow tests the wait of the rules for service and for full disks.
func TestServiceMayBeSlow(t *testing.T) {
	for _, c := range []struct {
		name  string
		takes time.Duration
		left  []int // after each attempt
		fails bool
	}{
		{"slow progress", 50 * time.Second, []int{4, 4, 3, 3, 2, 2, 1, 1, 0}, false},
		{"a short outage", time.Second, []int{4, 4, 4, 4, 4, 4, 4, 4, 0}, false},
		{"a stalled machine", time.Hour, []int{4, 4, 4, 0}, false},
		{"no progress", 20 * time.Second, []int{4, 3, 3, 3, 3, 3, 3, 0}, true},
		{"work that is undone again", 20 * time.Second, []int{3, 4, 3, 4, 3, 4, 3, 0}, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			attempts := 0
			left := whileProgressing(time.Minute, func() int {
				time.Sleep(c.takes)
				attempts++
				return c.left[attempts-1]
			})
			if (left > 0) != c.fails {
				t.Errorf("%s: the wait ends with %d left, after %d attempts", c.name, left, attempts)
			}
		})
	}
}

func TestFullDiskFinding(t *testing.T) {
	const low, full = `{"id":"disk_low","nodes":["a"]}`, `{"id":"disk_full","nodes":["b","c"]}`
	for findings, want := range map[string]int{"": 0, low: 0, low + "," + full: 2} {
		if found, err := fullDiskFinding(`{"findings":[` + findings + `]}`); err != nil || len(found.Nodes) != want {
			t.Errorf("[%s] has the full disks %v, want %d (error: %v)", findings, found.Nodes, want, err)
		}
	}
	if _, err := fullDiskFinding(""); err == nil {
		t.Error("a doctor that gives no report counts as a cure")
	}
}

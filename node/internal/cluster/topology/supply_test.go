package topology

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/base/ring"
)

// letters makes a node of each letter.
func letters(names string) (ids []ring.NodeID, set map[ring.NodeID]bool) {
	set = map[ring.NodeID]bool{}
	for _, name := range strings.Split(names, "") {
		ids, set[ring.NodeID(name)] = append(ids, ring.NodeID(name)), true
	}
	return ids, set
}

func TestLacksReplica(t *testing.T) {
	for _, c := range []struct {
		name, members, next, staying, leaving string
		want                                  bool
	}{
		{"healthy", "abc", "", "abcx", "", false},
		{"rebalancing", "abc", "abx", "abcx", "", false},
		{"a member is down", "abc", "", "abx", "", true},
		{"its replacement is still copying", "abc", "abx", "abx", "", true},
		{"another member could be added", "axc", "", "abx", "", true},
		{"every running node is a member", "axc", "", "ax", "", false},
		{"the new member is alone", "axc", "", "x", "", true},
		{"a stopping member completes the majority", "axc", "", "x", "a", false},
		{"a member is stopping", "abc", "", "abx", "c", true},
		{"all members are stopping", "abc", "", "x", "abc", false},
		{"one replica", "a", "", "ax", "", true},
		{"a pair is all there is", "ax", "", "ax", "", false},
		{"moving to a node that is down", "abc", "abd", "abcx", "", true},
	} {
		members, _ := letters(c.members)
		next, _ := letters(c.next)
		takers, staying := letters(c.staying)
		_, leaving := letters(c.leaving)
		conf := ring.Configuration{Members: members, Next: next}
		if got := lacksReplica(conf, 3, staying, leaving, takers); got != c.want {
			t.Errorf("%s: %t", c.name, got)
		}
	}
}

// The initial configurations look healthy to a new node, but no peer has confirmed them. A member does not wait long.
func TestOnlyAMemberIsReadyWithoutHearingItsPeers(t *testing.T) {
	for members, want := range map[string]string{"bcd": reasonUninformed, "abc": ""} {
		synctest.Test(t, func(t *testing.T) {
			ids, _ := letters(members)
			top, _ := started(t, ids...)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			top.AwaitReplicas(ctx, true, func(context.Context) (staying, leaving map[ring.NodeID]bool) {
				_, staying = letters("abcd")
				return staying, nil
			})
			if got := top.Lacking(); got != want {
				t.Errorf("members %s: %q", members, got)
			}
		})
	}
}

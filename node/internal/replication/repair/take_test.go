package repair

import (
	"slices"
	"testing"

	"kai/node/internal/base/ring"
	"kai/node/internal/wire/message"
)

func TestTakeLooksUpOnlyNewerRecords(t *testing.T) {
	theirs := stamps{"k1": 1, "k2": 5, "k3": 1, "k5": 2, "k7": 1}
	for name, tt := range map[string]struct {
		own  stamps
		want []string
	}{
		"few differ":       {stamps{"k0": 1, "k1": 1, "k2": 2, "k3": 4, "k4": 1, "k5": 2}, []string{"k2", "k7"}},
		"empty":            {stamps{}, []string{"k1", "k2", "k3", "k5", "k7"}},
		"cannot be listed": {nil, []string{"k1", "k2", "k3", "k5", "k7"}},
	} {
		t.Run(name, func(t *testing.T) {
			listing := readOnly(tt.own).(*scripted).answer
			own := &scripted{answer: func(q *message.Request) message.Reply {
				if q.Kind == message.Transfer {
					return listing(q)
				}
				return message.Reply{Status: message.OK}
			}}
			var leaves []int
			for leaf := range message.Leaves {
				leaves = append(leaves, leaf)
			}
			r := puller(readOnly(theirs).(*scripted), own)
			if err := r.take(t.Context(), 0, ring.Configuration{Epoch: 5}, "b", leaves); err != nil {
				t.Fatal(err)
			}
			lookups := len(slices.DeleteFunc(slices.Clone(own.seen), func(q message.Request) bool {
				return q.Kind != message.Read
			}))
			if got := own.took(); !slices.Equal(got, tt.want) || lookups != len(tt.want) {
				t.Errorf("took %v with %d lookups, want %v with one each", got, lookups, tt.want)
			}
		})
	}
}

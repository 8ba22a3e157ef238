package placement

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	"kai/node/internal/base/ring"
)

// A partition that has fewer replicas than it is to have, as after a recovery, does not wait for those that only change places.
func TestWhatLacksReplicasComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions, alone = 64, 40
		conf := func(p ring.Partition) ring.Configuration {
			switch {
			case p == alone:
				return ring.Configuration{Epoch: 1, Members: ids("a")}
			case p%2 == 0:
				return ring.Configuration{Epoch: 1, Members: ids("a b x")}
			}
			return ring.Configuration{Epoch: 1, Members: ids("a b d")}
		}
		var begun []int // how many members those had that began to move
		m := newMover(Options{
			Self: "a", Partitions: partitions, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Configuration: conf, Moves: 1, Logger: slog.New(slog.DiscardHandler),
			Peer:      func(ring.NodeID) Replica { return &source{} },
			Everybody: func() []ring.NodeID { return nil },
			Gone:      func(id ring.NodeID) bool { return id == "x" },
			Plan: func([]ring.Configuration) [][]ring.NodeID {
				return slices.Repeat([][]ring.NodeID{ids("a b c")}, partitions)
			},
			Decide: func(_ context.Context, _, value []byte) ([]byte, error) {
				c, err := DecodeConfiguration(value)
				if slices.Contains(c.Members, "d") {
					begun = append(begun, 0) // lacks nothing
				} else {
					begun = append(begun, len(c.Members))
				}
				return nil, errors.Join(err, errors.New("not now"))
			},
		})
		m.plan(t.Context())
		for range partitions {
			m.start(t.Context())
			synctest.Wait()
		}
		if one, whole := slices.Index(begun, 1), slices.Index(begun, 0); one < 0 || whole < one {
			t.Errorf("of %d partitions number %d was the first that lacks nothing, and %d the one with one replica", len(begun), whole, one)
		}
	})
}

// A plan is for the members it was made for. Simulated, a partition of one replica was planned to have two, got three by a move that had begun before, and then lost the third to that plan
// (seed 1045 of "nodes leave and join, founded by one").
func TestPlanForFormerMembersIsDropped(t *testing.T) {
	for _, after := range []ring.Configuration{{Epoch: 1, Members: ids("a")}, {Epoch: 3, Members: ids("a c b")}} {
		synctest.Test(t, func(t *testing.T) {
			now := ring.Configuration{Epoch: 1, Members: ids("a")}
			begun := 0
			m := newMover(Options{
				Self: "a", Partitions: 1, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Configuration: func(ring.Partition) ring.Configuration { return now }, Moves: 1, Logger: slog.New(slog.DiscardHandler),
				Peer:      func(ring.NodeID) Replica { return &source{} },
				Everybody: func() []ring.NodeID { return nil },
				Plan:      func([]ring.Configuration) [][]ring.NodeID { return [][]ring.NodeID{ids("a b")} },
				Decide: func(context.Context, []byte, []byte) ([]byte, error) {
					begun++
					return nil, errors.New("not now")
				},
			})
			m.plan(t.Context())
			now = after
			m.start(t.Context())
			synctest.Wait()
			if want := after.Epoch == 1; (begun == 1) != want {
				t.Errorf("planned at epoch 1, now at %d: %d moves have begun", after.Epoch, begun)
			}
		})
	}
}

// Slow moves that only balance load may fill every slot. They must not delay the replacement of a dead node.
func TestPressingMovesDoNotQueue(t *testing.T) {
	const moves, balancing = 2, 2
	for pressing, want := range map[bool]int{false: 0, true: moves} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			m := newMover(Options{
				Self: "a", Partitions: 16, Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Moves: moves,
				Logger: slog.New(slog.DiscardHandler), Everybody: func() []ring.NodeID { return nil },
				Configuration: func(p ring.Partition) ring.Configuration {
					if p < balancing {
						return ring.Configuration{Epoch: 2, Members: ids("b c d"), Next: ids("b c e")}
					}
					return ring.Configuration{Epoch: 1, Members: ids("a b x")}
				},
				Peer:     func(ring.NodeID) Replica { return &source{} },
				Gone:     func(id ring.NodeID) bool { return id == "x" },
				Pressing: func(p ring.Partition) bool { return pressing && p >= balancing },
				Plan: func([]ring.Configuration) [][]ring.NodeID {
					return slices.Repeat([][]ring.NodeID{ids("a b c")}, 16)
				},
				Decide: func(ctx context.Context, _, _ []byte) ([]byte, error) {
					<-ctx.Done()
					return nil, ctx.Err()
				},
			})
			m.plan(ctx)
			m.lookAtAll(ctx)
			m.start(ctx)
			m.start(ctx)
			if synctest.Wait(); len(m.busy) != want {
				t.Errorf("pressing=%v: %d moves began, want %d", pressing, len(m.busy), want)
			}
		})
	}
}

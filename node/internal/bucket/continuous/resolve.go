package continuous

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"kai/node/internal/base/beat"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

const (
	// readers bounds the batches that are read at once.
	readers = 8
	// settleTries bounds the reads of one key. From renewAfter on, a round precedes each.
	settleTries = 8
	renewAfter  = 3
)

var errUndecided = errors.New("a changed key cannot be read from a quorum; check kai status and the nodes' logs")

// batch is keys of one partition, each with the lowest ballot that its uploaded state may have.
type batch struct {
	duty    *duty
	keys    [][]byte
	ballots []record.Ballot
	failed  *atomic.Bool // shared by the batches of a duty
}

// resolve adds the chosen states of the noted keys to the object.
func (r *round) resolve(ctx context.Context, duties []*duty) {
	if r.pending == 0 {
		return
	}
	queue := make(chan batch)
	var workers sync.WaitGroup
	for range min(readers, 1+r.o.ObjectBytes/max(1, r.o.MaxValueBytes)) {
		workers.Go(func() {
			var buffer []byte
			for b := range queue {
				if !b.failed.Load() && (ctx.Err() != nil || !r.read(ctx, b, &buffer)) {
					b.failed.Store(true)
				}
			}
		})
	}
	failed := make([]atomic.Bool, len(duties))
	for i, d := range duties {
		b := batch{duty: d, failed: &failed[i]}
		for key, ballot := range d.keys {
			if d.err != nil {
				break
			}
			if b.keys, b.ballots = append(b.keys, []byte(key)), append(b.ballots, ballot); len(b.keys) == message.MaxItems {
				queue <- b
				b.keys, b.ballots = nil, nil
			}
		}
		if d.keys = nil; len(b.keys) > 0 {
			queue <- b
		}
	}
	close(queue)
	workers.Wait()
	for i, d := range duties {
		if failed[i].Load() {
			d.err = errUndecided
		}
	}
	r.pending = 0
}

func (r *round) read(ctx context.Context, b batch, buffer *[]byte) bool {
	if r.closing != nil {
		return r.readSuspended(ctx, b)
	}
	for len(b.keys) > 0 {
		read := r.o.Wall()
		var states [][]byte
		states, *buffer = r.o.Coordinator.ChosenStates(b.duty.p, b.keys, *buffer)
		var keys, agreed [][]byte
		for i, state := range states {
			if state != nil && recentEnough(state, b.ballots[i]) {
				keys, agreed = append(keys, b.keys[i]), append(agreed, state)
			} else if !r.settle(ctx, b.duty, b.keys[i], b.ballots[i]) {
				return false
			}
		}
		if r.add(ctx, b.duty.p, read, keys, agreed) != nil {
			return false
		}
		b.keys, b.ballots = b.keys[len(states):], b.ballots[len(states):]
	}
	return true
}

func recentEnough(state []byte, reported record.Ballot) bool {
	return !record.PeekBallot(state).Less(reported)
}

// settle adds the state of a key on which the replicas differ. An older chosen state does not do: the reported one
// may be chosen a moment later, when its journal entry is gone. A new round either includes it or rules it out.
func (r *round) settle(ctx context.Context, d *duty, key []byte, reported record.Ballot) bool {
	for try := 0; try < settleTries && beat.Sleep(ctx, time.Duration(try)*r.o.Timeout/1000); try++ {
		if try >= renewAfter {
			r.o.Coordinator.Renew(key)
		}
		read := r.o.Wall()
		state, ok := r.o.Coordinator.ChosenState(key)
		if ok && recentEnough(state, reported) {
			return state == nil || r.add(ctx, d.p, read, [][]byte{key}, [][]byte{state}) == nil
		}
	}
	return false
}

package load

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"kai/node/internal/base/ring"
	"kai/node/internal/cluster/placement"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// stalledReplica completes no write by itself.
type stalledReplica struct {
	Replica
	calls chan *message.Call
}

func (r stalledReplica) Learn(call *message.Call) { r.calls <- call }

func TestWritesInFlightTakeBoundedMemory(t *testing.T) {
	writesInFlightTake(t, 0, maxInFlightBytes)
	writesInFlightTake(t, 8<<20, 8<<20)
}

func writesInFlightTake(t *testing.T, bufferBytes int64, most int) {
	synctest.Test(t, func(t *testing.T) {
		const count = 50_000
		f := ring.Founding{
			Quorum: ring.Quorum{N: 3, R: 2, W: 2}, Partitions: 1, VNodes: 16, Nodes: []ring.Node{{ID: "a"}},
		}
		table, err := placement.New(f, placement.Configurations(f), nil)
		check(t, err)
		replica := stalledReplica{calls: make(chan *message.Call, count)}
		a := newAttempt(Options{
			Self: "a", Founding: f, Table: table, Replica: replica, Logger: discard, BufferBytes: bufferBytes,
		})
		var first weak.Pointer[byte]
		go func() {
			for i := range count {
				key := fmt.Append(nil, "key", i)
				frame := encode(key, []byte("value"), record.NewStamp(record.Ticks(time.Now()), 1))
				if i == 0 {
					first = weak.Make(&frame[0])
				}
				if err := a.learn(t.Context(), key, frame); err != nil {
					t.Error(err)
				}
			}
		}()
		synctest.Wait()
		if n := len(replica.calls); n*writeBytes > most {
			t.Errorf("%d small writes are in flight", n)
		}
		if runtime.GC(); first.Value() != nil {
			t.Error("a write keeps the frame that its record came in")
		}
		for range count {
			call := <-replica.calls
			call.Reply.Status = message.OK
			call.Completion.Done(call)
		}
		check(t, a.wait())
	})
}

package sim

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// A set through a replica crosses zones twice: to the coordinator, and to the third replica. An origin that
// does not offer to keep its value gets it back.
func TestValueDoesNotReturnToItsOrigin(t *testing.T) {
	for copies, offers := range map[int]bool{2: true, 3: false} {
		checkScript(t, onStage(inZones, func(s *stage) error {
			value, sent := strings.Repeat("v", sessionBytes), atomic.Int64{}
			s.patient(1)
			s.delay(func(_, _ int, call *message.Call) time.Duration {
				if call.Kind == message.Mutate && !offers { // as from the last release
					field.KeepsValue.Set(&call.Request, false)
				}
				sent.Add(int64(len(message.AppendRequest(nil, 0, &call.Request))))
				return 0
			})
			s.set(t, 1, "key", value)
			time.Sleep(time.Second)
			if n := int(sent.Load()); n/sessionBytes != copies {
				return fmt.Errorf("%d bytes are sent for %d copies", n, copies)
			}
			return s.allStore(value)
		}))
	}
}

func (s *stage) allStore(value string) error {
	for i := range 3 {
		var r record.Record
		err := record.Decode([]byte("key"), s.nodes[i].disk.copyRecords()["key"], &r)
		if err != nil || string(r.Value) != value {
			return errors.Join(fmt.Errorf("node %d holds another value", i), err)
		}
	}
	return nil
}

// The accept arrives when its origin has answered the client, so a hint brings the record.
func TestHintFollowsAValueThatItsOriginHasDropped(t *testing.T) {
	checkScript(t, onStage(func(cfg *Config) { inZones(cfg); onlyHints(cfg) }, func(s *stage) error {
		s.patient(1)
		s.delay(func(_, _ int, call *message.Call) time.Duration {
			if _, named := field.ValueOfTicket(&call.Request); named {
				return 50 * time.Millisecond
			}
			return 0
		})
		value := strings.Repeat("v", sessionBytes)
		s.set(t, 1, "key", value)
		time.Sleep(5 * time.Second)
		if s.node(1).Replica.Counters().Nacks.Load() == 0 {
			return errors.New("node 1 has not refused the accept")
		}
		return s.allStore(value)
	}))
}

// foldedSets has two origins' sets share a round. Their values have the same length and checksum.
func (s *stage) foldedSets() error {
	value := strings.Repeat("v", sessionBytes)
	s.patient(1)
	s.patient(2)
	s.delay(func(from, _ int, call *message.Call) time.Duration {
		if from == 0 && call.Kind == message.Accept {
			return 10 * time.Millisecond
		}
		return 0
	})
	var sets sync.WaitGroup
	for node, value := range []string{"first", colliding(value), value} {
		sets.Go(func() { s.set(s.t, node, "key", value) })
		time.Sleep(2 * time.Millisecond)
	}
	sets.Wait()
	time.Sleep(time.Second)
	if s.node(0).Coordinator.Counters().Folded.Load() == 0 {
		return errors.New("the sets have not shared a round")
	}
	return s.allStore(value)
}

func TestFoldedSetsNameTheLastValue(t *testing.T) {
	checkScript(t, onStage(inZones, (*stage).foldedSets))
}

func TestNamedValueMutant(t *testing.T) {
	catchScript(t, "node 1 holds another value", onStage(inZones, (*stage).foldedSets), "quorum.NamedValue")
}

package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/storage/basefile"
	"kai/node/internal/storage/store"
	"kai/node/internal/test/memstore"
	"kai/node/internal/test/mutant"
	"kai/node/internal/test/simtest"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// newcomerSimulation moves a partition to a replica on a real store and away again, while accepts and Learn arrive.
type newcomerSimulation struct {
	*Replica
	store *store.Store
	rng   *rand.Rand
	epoch uint32

	mu   sync.Mutex
	want map[string]record.Ballot // the highest that was acknowledged
}

const movedKeys = 60

// simulate returns the error of a story that is played in a bubble.
func simulate(t *testing.T, seed uint64, story func() error) (err error) {
	simtest.Run(t, seed, func(*testing.T) {
		time.Sleep(time.Until(begun)) // earlier times have no stamps
		err = story()
	})
	return err
}

func playNewcomer(t *testing.T, seed uint64) error {
	return simulate(t, seed, func() error { return simulateNewcomer(seed) })
}

func TestAttachEqualsLearn(t *testing.T) {
	for seed := range uint64(10) {
		if err := playNewcomer(t, seed); err != nil {
			t.Error(err)
		}
	}
}

func TestAttachMutants(t *testing.T) {
	for _, m := range []struct{ name, symptom string }{
		{"base.BaseGate", "is not at its highest ballot"},
		{"base.BaseHigherBallot", "is not at its highest ballot"},
		{"base.BaseSums", "the sums are wrong"},
		{"base.BasePromise", "is above the promise or the fence"},
		{"base.BaseLookup", "is not at its highest ballot"},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.CatchSeed(t, m.symptom, func(seed uint64) error { return playNewcomer(t, seed) }, m.name)
		})
	}
}

func simulateNewcomer(seed uint64) error {
	disk := memstore.NewDisk(memstore.DiskOptions{SyncLatency: func() time.Duration { return time.Millisecond }})
	s, err := storagetest.Open(store.Options{
		Disk: disk, Table: memstore.NewTable(), CacheBytes: 256 << 10, OverlayBytes: 64 << 10, SegmentBytes: 256 << 10,
		ReserveBytes: -1, Bases: basefile.Policy{MinBytes: 1, FileBytes: 1 << 10},
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(ctx) })
	defer func() { cancel(); running.Wait(); _ = s.Close() }()
	fence, err := OpenFence(s, time.Now)
	if err != nil {
		return err
	}
	sim := &newcomerSimulation{store: s, rng: rand.New(rand.NewPCG(seed, 0)), epoch: 1}
	sim.Replica = New(Options{
		Self: self, Storage: s, Journal: s, Fence: fence, Partitions: 1, PromiseSlots: 256, Wall: time.Now,
		Clock: time.Now, NoRoom: storagetest.NoRoom, Reaches: storagetest.Reaches,
		Configurations:      &table{ring.Configuration{Epoch: 1, Members: []ring.NodeID{"old"}}},
		EncodeConfiguration: func(ring.Configuration) []byte { return nil },
		Refused:             func(err error) bool { return errors.Is(err, store.ErrBusy) },
		Logger:              slog.New(slog.DiscardHandler),
	})
	for move := range 4 {
		if err := errors.Join(sim.receive(), sim.leave()); err != nil {
			return fmt.Errorf("seed %d, move %d: %w", seed, move, err)
		}
	}
	return nil
}

type replied chan message.Status

func (c replied) Done(call *message.Call) { c <- call.Reply.Status }

func (sim *newcomerSimulation) ask(send func(*message.Call), q message.Request) message.Status {
	done := make(replied, 1)
	q.Epoch, q.Hash = sim.epoch, ring.Hash(q.Key)
	send(&message.Call{Request: q, Completion: done})
	return <-done
}

func (sim *newcomerSimulation) adopt(next ...ring.NodeID) {
	sim.epoch++
	c := ring.Configuration{Epoch: sim.epoch, Members: []ring.NodeID{"old"}, Next: next}
	sim.ask(sim.Send, message.Request{Kind: message.Configure, Configuration: c})
}

// state returns a record of key, stamped up to so far ahead.
func (sim *newcomerSimulation) state(key []byte, ahead time.Duration) []byte {
	at := time.Now().Add(time.Duration(sim.rng.Int64N(int64(ahead))))
	b := record.Ballot{Epoch: sim.epoch, Stamp: record.NewStamp(record.Ticks(at), 1)}
	return record.Append(nil, key, &record.Record{
		Ballot: b, Version: b.Stamp, CAS: b.Stamp, Kind: record.Value, Value: make([]byte, uint64(b.Stamp>>16)%50),
	})
}

func (sim *newcomerSimulation) stored(key, enc []byte) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	if b := record.PeekBallot(enc); sim.want[string(key)].Less(b) {
		sim.want[string(key)] = b
	}
}

func (sim *newcomerSimulation) receive() error {
	sim.adopt(self)
	sim.want = map[string]record.Ballot{}
	sink := sim.Receive(context.Background(), 0, sim.epoch, 1)
	if sink == nil {
		return errors.New("the replica receives no files")
	}
	defer sink.Close()
	var writers sync.WaitGroup
	for range movedKeys {
		key := fmt.Append(nil, "key", sim.rng.IntN(2*movedKeys))
		enc, send := sim.state(key, 50*time.Millisecond), []func(*message.Call){sim.Send, sim.Learn}[sim.rng.IntN(2)]
		pause := time.Duration(sim.rng.Int64N(int64(25 * time.Millisecond)))
		writers.Go(func() {
			time.Sleep(pause)
			if sim.ask(send, message.Request{Kind: message.Accept, Key: key, Record: enc}) == message.OK {
				sim.stored(key, enc)
			}
		})
	}
	var err error
	for i := 0; i < movedKeys && err == nil; i++ {
		key := fmt.Append(nil, "key", i)
		enc := sim.state(key, []time.Duration{50 * time.Millisecond, 5 * time.Second}[min(1, i%20/19)])
		sim.stored(key, enc)
		_, err = sink.Add(key, enc)
	}
	if err == nil {
		err = sink.Attach()
	}
	writers.Wait()
	return errors.Join(err, sim.check())
}

func (sim *newcomerSimulation) leave() error {
	sim.adopt()
	purges := sim.store.Stats().Purges
	for more, err := true, error(nil); more; {
		if more, err = sim.Drop(0); err != nil {
			return err
		}
	}
	if n := sim.store.Stats().Purges - purges; n != 0 {
		return fmt.Errorf("a drop has logged %d purges, which the partition's return would have to flush", n)
	}
	records, bytes := sim.held.total()
	if err := sim.store.Scan(0, nil, func(key, _ []byte) error { return fmt.Errorf("%s is left", key) }); err != nil ||
		records != 0 || bytes != 0 || sim.store.Stats().BaseBytes != 0 {
		return fmt.Errorf("%d records of %d bytes are counted after a drop: %v", records, bytes, err)
	}
	return nil
}

// check compares the records with the model, and the sums, counts, promises and fence with the records.
func (sim *newcomerSimulation) check() error {
	var sums [message.Leaves]uint64
	var records, bytes int64
	err := sim.store.Scan(0, nil, func(key, enc []byte) error {
		hash, b := ring.Hash(key), record.PeekBallot(enc)
		sums[message.Leaf(hash)] += message.Term(hash, b)
		records, bytes = records+1, bytes+int64(record.Holds(key, enc))
		if b != sim.want[string(key)] {
			return fmt.Errorf("%s is not at its highest ballot: %v, want %v", key, b, sim.want[string(key)])
		}
		if sim.promised(0, hash, sim.epoch).Less(b) || sim.opts.Fence.durable.Load() < b.Stamp.Ticks() {
			return fmt.Errorf("%s is above the promise or the fence", key)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if got, known := sim.knownSums(0); !known || got != sums {
		return errors.New("the sums are wrong")
	}
	if n, size := sim.held.total(); n != records || size != bytes || int(n) != len(sim.want) {
		return fmt.Errorf("%d records of %d bytes are counted, want %d of %d", n, size, len(sim.want), bytes)
	}
	return nil
}

// droppingDisk is a cold disk on which a read outlasts the node's membership.
type droppingDisk struct {
	*disk
	leave func()
}

func (d *droppingDisk) Get(dst []byte, _ ring.Partition, _ uint64, _ []byte) ([]byte, bool, error) {
	d.leave()
	return dst, false, nil
}

func TestSlowReadOfDroppedPartition(t *testing.T) {
	d := &droppingDisk{disk: newDisk()}
	d.cold = true
	fence, err := OpenFence(d, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	sim := &newcomerSimulation{epoch: 1, Replica: New(Options{
		Self: self, Storage: storagetest.On(d), Journal: d,
		Fence: fence, Partitions: 1, PromiseSlots: 256, Wall: time.Now,
		Clock: time.Now, NoRoom: storagetest.NoRoom, Reaches: storagetest.Reaches,
		Configurations:      &table{ring.Configuration{Epoch: 1, Members: []ring.NodeID{self}}},
		EncodeConfiguration: func(ring.Configuration) []byte { return nil },
	})}
	d.leave = func() { sim.adopt() }
	if s := sim.ask(sim.Send, message.Request{Kind: message.Read, Key: []byte("key")}); s != message.WrongEpoch {
		t.Errorf("the read is answered with %s", s)
	}
}

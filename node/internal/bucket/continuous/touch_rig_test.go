package continuous

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/internal/replication/quorum"
	"kai/node/record"
)

var errWrongState = errors.New("a key has the wrong state")

// touchedNode is a cluster of one with two partitions, whose rounds a story runs one by one.
type touchedNode struct {
	busyNode
	t    *testing.T
	base *backup.Manifest // the newest snapshot
	// known is the cut that the node knows of.
	known    time.Time
	imminent bool
	stall    time.Duration // of each read of the key "slow"

	valueBytes atomic.Int64 // that rounds have read
}

// playTouches runs a story on a node that has just taken a snapshot.
func playTouches(t *testing.T, story func(*touchedNode) error) (err error) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(cut))
		n := &touchedNode{t: t}
		n.bucket, n.states, n.records = &backup.Bucket{Bucket: memblob.OpenBucket(nil)}, map[string][]byte{}, 1
		n.log = New(Options{
			Self: "n", Cluster: "c", Partitions: 2, Quorum: ring.Quorum{N: 1, R: 1, W: 1},
			Interval: busyInterval, Timeout: time.Second, Skew: time.Second, Margin: time.Second,
			Journal: NewJournal(2, 1<<20), Coordinator: n, Voting: n.Healthy, Enabled: n.Healthy, Scan: n.scan,
			Configuration: func(ring.Partition) ring.Configuration {
				return ring.Configuration{Epoch: 1, Members: []ring.NodeID{"n"}}
			},
			Get: func(dst []byte, _ ring.Partition, _ uint64, key []byte) ([]byte, bool, error) {
				enc, _ := n.ChosenState(key)
				return append(dst, enc...), enc != nil, nil
			},
			Peers: func(ring.NodeID) quorum.Replica { return n }, Nodes: func() []ring.NodeID { return nil },
			Newest: func() time.Time { return n.known }, Logger: slog.New(slog.DiscardHandler),
			Bucket: func(context.Context) (*backup.Bucket, error) {
				if n.down.Load() {
					return nil, errors.New("the bucket is down")
				}
				return n.bucket, nil
			},
			Uploads: NewUploads(1 << 16), MayOmit: n.Healthy,
			LatestCut: func() (time.Time, bool) { return n.known, n.imminent },
		})
		n.log.Begin(true)
		n.snapshot("first")
		n.known = n.base.Cut
		err = story(n)
	})
	return err
}

func (n *touchedNode) must(err error) {
	if n.t.Helper(); err != nil {
		n.t.Fatal(err)
	}
}

func (n *touchedNode) ChosenStates(p ring.Partition, keys [][]byte, buffer []byte) ([][]byte, []byte) {
	if string(keys[0]) == "slow" {
		time.Sleep(n.stall)
	}
	states, buffer := n.busyNode.ChosenStates(p, keys[:1], buffer)
	n.valueBytes.Add(int64(len(states[0]) - record.HeadLen(states[0])))
	return states, buffer
}

func (n *touchedNode) ChosenHeads(_ ring.Partition, keys [][]byte) (heads [][]byte, omitted []int) {
	for _, key := range keys {
		if string(key) == "slow" {
			time.Sleep(n.stall)
		}
		enc, _ := n.ChosenState(key)
		heads, omitted = append(heads, enc[:record.HeadLen(enc)]), append(omitted, len(enc)-record.HeadLen(enc))
	}
	return heads, omitted
}

// randomValue returns bytes that do not compress.
func randomValue(size int) []byte {
	value := make([]byte, size)
	for i := range value {
		value[i] = byte(rand.Uint32())
	}
	return value
}

// colliding returns another value with the same checksum: the two differ by the polynomial of CRC-32C.
func colliding(value []byte) []byte {
	other := slices.Clone(value)
	for i, b := range []byte{0xf1, 0x76, 0xec, 0x05, 0x01} {
		other[i] ^= b
	}
	return other
}

// propose returns a state with a new ballot. All states have one cas token, as a client can arrange.
func propose(key string, r record.Record) []byte {
	time.Sleep(time.Millisecond)
	stamp := record.NewStamp(record.Ticks(time.Now()), 1)
	r.Kind, r.Ballot, r.Version, r.CAS = record.Value, record.Ballot{Epoch: 1, Stamp: stamp}, stamp, 1
	return record.Append(nil, []byte(key), &r)
}

func (n *touchedNode) store(key string, enc []byte) {
	n.states[key] = enc
	n.log.o.Journal.Record(n.partitionOf([]byte(key)), []byte(key), record.PeekBallot(enc))
}

func (n *touchedNode) set(key string, value []byte) {
	n.store(key, propose(key, record.Record{Value: value}))
}

func (n *touchedNode) touch(keys ...string) {
	for _, key := range keys {
		var r record.Record
		record.View(n.states[key], &r)
		r.Expiry = uint32(time.Now().Add(24 * time.Hour).Unix())
		enc := propose(key, r)
		n.log.o.Uploads.Touched(ring.Hash([]byte(key)), []byte(key), r.Ballot, record.PeekBallot(enc))
		n.store(key, enc)
	}
}

// tryRound runs a round after an interval, and gives it ten minutes.
func (n *touchedNode) tryRound() error {
	time.Sleep(busyInterval)
	ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Minute)
	defer cancel()
	return n.log.step(ctx)
}

// round runs a round that must succeed, and returns the newest object.
func (n *touchedNode) round() object {
	n.t.Helper()
	n.must(n.tryRound())
	all := n.objects()
	return all[len(all)-1]
}

func (n *touchedNode) objects() (all []object) {
	listed, err := backup.ListLog(n.t.Context(), n.bucket, "c", time.Time{})
	n.must(err)
	for i, o := range listed {
		all = append(all, object{LogObject: o})
		n.must(all[i].readHeader(n.t.Context(), n.bucket))
	}
	return all
}

func (n *touchedNode) remove(o object) { n.must(n.bucket.Delete(n.t.Context(), o.Name)) }

// snapshot stores the current states, without the node's knowledge.
func (n *touchedNode) snapshot(name string) {
	begin := backup.Begin{Cluster: "c", Cut: time.Now(), Partitions: 2}
	p := &Point{bucket: n.bucket, knownFlush: new(flushRegister), Target: Target{
		Base: &backup.Manifest{Begin: begin}, Cluster: "c", MemoryBytes: source.MemoryBytes,
		ReadBase: func(ctx context.Context, want func(int) bool, _ bool, sink backup.Sink) (backup.Restored, error) {
			for key, enc := range n.states {
				if p := int(n.partitionOf([]byte(key))); want(p) {
					n.must(sink(ctx, p, []backup.Item{{Key: []byte(key), Value: slices.Clone(enc)}}))
				}
			}
			return backup.Restored{}, nil
		},
	}}
	var err error
	n.base, err = p.Fold(n.t.Context(), name, nil)
	n.must(err)
}

func (n *touchedNode) open() *Point {
	p, err := Open(n.t.Context(), n.bucket, Target{Base: n.base, Cluster: "c"}, nil)
	n.must(err)
	return p
}

// collect returns a sink that adds the records to got.
func collect(got map[string][]byte) backup.Sink {
	return func(_ context.Context, _ int, items []backup.Item) error {
		for _, it := range items {
			got[string(it.Key)] = slices.Clone(it.Value)
		}
		return nil
	}
}

// expect fails unless read delivers exactly the node's states.
func (n *touchedNode) expect(read source.ReadFunc) error {
	got := map[string][]byte{}
	if _, err := read(n.t.Context(), everyPartition, false, collect(got)); err != nil {
		return err
	}
	if !maps.EqualFunc(got, n.states, bytes.Equal) {
		return errWrongState
	}
	return nil
}

// checkLatest fails unless the latest point has no gap, and has the node's states.
func (n *touchedNode) checkLatest() error {
	p := n.open()
	return errors.Join(p.Gap, n.expect(p.Read))
}

// checkTail fails unless a tail has the node's states without its base. Every key must have changed since then.
func (n *touchedNode) checkTail(name string) error {
	t, err := source.OpenTail(n.t.Context(), n.bucket, name)
	n.must(err)
	return errors.Join(t.CheckPresent(n.t.Context(), n.bucket),
		n.expect(source.Reader{Bucket: n.bucket, Partitions: 2, Tail: t}.Read))
}

// hibernate closes the log, and returns the name of its tail.
func (n *touchedNode) hibernate() (name string, err error) {
	_, err = n.log.Close(n.t.Context(), Closing{
		Number: 1, Suspended: map[ring.NodeID]bool{"n": true}, Base: n.base.Snapshot, Own: everyPartition,
		Era:    func(ring.Partition) (uint32, error) { return 0, nil },
		Record: func(_ context.Context, recorded string) error { name = recorded; return nil },
	})
	return name, err
}

// lose makes the tail of a lost cluster, and returns its name.
func (n *touchedNode) lose() (name string, err error) {
	p := n.open()
	n.must(p.Verify(n.t.Context(), nil))
	t, err := p.Tail(n.t.Context(), "seal")
	if err != nil {
		return "", fmt.Errorf("there is no tail: %w", err)
	}
	return backup.PutTail(n.t.Context(), n.bucket, n.base.Snapshot, "seal", *t)
}

package replica

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/storagetest"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// blobs is a disk that knows the sizes of its values, and counts the reads of large ones.
type blobs struct {
	*disk
	reads   atomic.Int32
	proceed chan struct{} // if not nil, such reads wait for it to be closed
}

// useBlobs has the replica find all keys on such a disk.
func (r *rig) useBlobs() *blobs {
	d := &blobs{disk: r.disk}
	r.disk.cold = true
	r.storage = sized{storagetest.On(d), d}
	return d
}

// sized is the storage above blobs, which skips the values beyond a limit.
type sized struct {
	Storage
	blobs *blobs
}

func (s sized) GetWithin(dst []byte, p ring.Partition, hash uint64, key []byte, limit int) ([]byte, bool, int, error) {
	d := s.blobs.disk
	if _, size, _ := d.PeekBallot(p, hash, key); int(size) > limit {
		return dst, false, int(size), nil
	}
	enc, found, err := d.Get(dst, p, hash, key)
	return enc, found, 0, err
}

func (d *blobs) Get(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, bool, error) {
	if d.reads.Add(1); d.proceed != nil {
		<-d.proceed
	}
	return d.disk.Get(dst, p, hash, key)
}

func TestAValueBeyondTheLimitIsRefusedWithItsSize(t *testing.T) {
	const size = 2 * largeBytes
	value := string(make([]byte, size-len(key)))
	for _, kind := range []message.Kind{message.Read, message.Prepare} {
		for _, place := range []string{"memory", "table", "blob file"} {
			r, name, d := newRig(t, newDisk()), fmt.Sprint(kind, " in ", place), new(blobs)
			r.accept(ballot(1), record.Ballot{}, value)
			if r.disk.cold = place != "memory"; place == "blob file" {
				d = r.useBlobs()
			}
			ask := func(b record.Ballot, limit uint32) *asked {
				return r.ask(message.Request{Kind: kind, Ballot: b, Before: message.Before{Known: true, Holds: limit}})
			}
			refused := ask(ballot(3), size-1)
			r.want(name, refused, message.Busy, record.Ballot{}, nil)
			if refused.Reply.Result.Number != size || d.reads.Load() != 0 {
				t.Errorf("%s: reported %d bytes after %d reads", name, refused.Reply.Result.Number, d.reads.Load())
			}
			// The lower ballot shows that the refusal has promised nothing.
			r.want(name, ask(ballot(2), size), message.OK, ballot(1), encoded(ballot(1), value))
		}
	}
}

func TestValuesThatDoNotFitAReplyAreNotRead(t *testing.T) {
	r := newRig(t, newDisk())
	r.accept(ballot(1), record.Ballot{}, string(make([]byte, 2*enoughValues)))
	d := r.useBlobs()
	items := message.AppendItem(nil, message.Item{Epoch: 1, Key: []byte("missing")})
	for range 8 {
		items = message.AppendItem(items, message.Item{Epoch: 1, Key: key})
	}
	var got []message.Status
	answers := r.ask(message.Request{Kind: message.ReadMany, Items: items}).Reply.Items
	for a, rest, ok := message.NextAnswer(answers); ok; a, rest, ok = message.NextAnswer(rest) {
		got = append(got, a.Status)
	}
	want := append([]message.Status{message.OK}, slices.Repeat([]message.Status{message.Busy}, 8)...)
	if !slices.Equal(got, want) || d.reads.Load() != 0 {
		t.Errorf("answered %v after %d reads", got, d.reads.Load())
	}
}

// successes counts the calls that were answered OK.
type successes struct{ atomic.Int32 }

func (n *successes) Done(call *message.Call) {
	if call.Reply.Status == message.OK {
		n.Add(1)
	}
}

func TestLargeValuesAreReadWithinABudget(t *testing.T) {
	const size, calls = 1 << 20, 2 * maxDisk
	for _, kind := range []message.Kind{message.Read, message.Prepare, message.Accept} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, newDisk())
			r.accept(ballot(1), record.Ballot{}, string(make([]byte, size-len(key))))
			d, answered := r.useBlobs(), new(successes)
			d.proceed = make(chan struct{})
			for range calls {
				r.Send(&message.Call{Completion: answered, Request: message.Request{
					Kind: kind, Epoch: 1, Hash: ring.Hash(key), Key: key, Ballot: ballot(2),
					Record: encoded(ballot(2), "v"),
				}})
			}
			synctest.Wait()
			if got, want := int64(d.reads.Load()), r.largeBudget()/size; got != want {
				t.Errorf("%s: %d values are being read, want %d", kind, got, want)
			}
			close(d.proceed)
			if synctest.Wait(); answered.Load() != calls {
				t.Errorf("%s: %d of %d calls have succeeded", kind, answered.Load(), calls)
			}
		})
	}
}

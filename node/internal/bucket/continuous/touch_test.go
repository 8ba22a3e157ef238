package continuous

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"
	"unsafe"

	"gocloud.dev/blob/memblob"

	"kai/backup"
	"kai/node/internal/base/ring"
	"kai/node/internal/bucket/source"
	"kai/node/internal/test/mutant"
	"kai/node/record"
)

const largeValue = 1000

func TestTouchesUploadTheSameBytesForAnyValue(t *testing.T) {
	const touches = 50
	// A header states the size of the values in decimal, and compression varies with the checksums.
	const noise = 8 * touches
	var uploaded []int64
	for _, size := range []int{1000, 500_000} {
		err := playTouches(t, func(n *touchedNode) error {
			n.set("k", randomValue(size))
			n.round()
			before := n.log.counters.bytes.Load()
			for range touches {
				n.touch("k")
				n.must(n.tryRound())
			}
			if read := n.valueBytes.Load(); read != int64(size) {
				t.Errorf("the rounds have read %d bytes of a value of %d", read, size)
			}
			uploaded = append(uploaded, int64(n.log.counters.bytes.Load()-before))
			return n.checkLatest()
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%d touches have uploaded %v bytes", touches, uploaded)
	if more := uploaded[1] - uploaded[0]; more > noise || more < -noise || uploaded[0] >= touches*1000 {
		t.Errorf("%d touches have uploaded %v bytes", touches, uploaded)
	}
}

func TestObjectsThatKeepTheFirstFormat(t *testing.T) {
	for name, change := range map[string]func(*touchedNode){
		"an earlier cluster version": func(n *touchedNode) { n.log.o.MayOmit = func() bool { return false } },
		"an imminent snapshot":       func(n *touchedNode) { n.imminent = true },
		"a snapshot that has begun": func(n *touchedNode) {
			begun := time.Now()
			n.log.o.LatestCut = func() (time.Time, bool) { return begun, false }
		},
		"an old value":  func(*touchedNode) { time.Sleep(maxValueAge) },
		"a small value": func(n *touchedNode) { n.set("k", randomValue(minOmitted-1)); n.round() },
		"a scan":        func(n *touchedNode) { n.log.o.Journal.Interrupt(n.partitionOf([]byte("k"))) },
		"a round that has failed": func(n *touchedNode) {
			n.set("k", randomValue(largeValue))
			n.down.Store(true)
			_ = n.tryRound() // it times out
			n.down.Store(false)
		},
	} {
		err := playTouches(t, func(n *touchedNode) error {
			n.set("k", randomValue(largeValue))
			n.round()
			n.store("k", n.states["k"]) // a replica that is late reports the same state again
			n.round()
			change(n)
			n.touch("k")
			n.round()
			if slices.ContainsFunc(n.objects(), func(o object) bool { return o.header.Format != 1 }) {
				return errors.New("an object has the new format")
			}
			return n.checkLatest()
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestKeysThatOutgrowTheTableAreUploadedWhole(t *testing.T) {
	if size := unsafe.Sizeof(upload{}) + unsafe.Sizeof(ownObject{}); size > uploadBytes {
		t.Errorf("an entry takes %d bytes", size)
	}
	err := playTouches(t, func(n *touchedNode) error {
		n.log.o.Uploads = NewUploads(1)
		var keys []string
		for i := range 5 * uploadWays {
			keys = append(keys, fmt.Sprint("k", i))
			n.set(keys[i], randomValue(largeValue))
		}
		n.round()
		n.touch(keys...)
		if o := n.round(); o.Size < int64(len(keys)-uploadWays)*largeValue {
			return fmt.Errorf("the object has only %d bytes", o.Size)
		}
		return n.checkLatest()
	})
	if err != nil {
		t.Error(err)
	}
}

// acrossACut leaves touches before and after a snapshot that the node learns of late. It returns the object with their
// values, which is older than the log of that snapshot.
func acrossACut(n *touchedNode) object {
	n.set("before", randomValue(largeValue))
	n.set("after", randomValue(largeValue))
	values := n.round()
	time.Sleep(2 * backup.LogOverlap)
	n.touch("before")
	n.round()
	n.snapshot("unexpected")
	n.touch("after")
	n.round()
	n.known = n.base.Cut
	time.Sleep(Heartbeat) // so that the log passes the snapshot's completion
	n.round()
	return values
}

// endings make a tail in both ways.
var endings = []func(*touchedNode) (string, error){(*touchedNode).lose, (*touchedNode).hibernate}

// touchStories each show that a rule holds. Without it, which is the mutant, the story fails with the symptom.
var touchStories = []struct {
	name, mutant, symptom string
	play                  func(*touchedNode) error
}{
	{"a touch of another value", "continuous.TouchOfUploaded", errWrongState.Error(), func(n *touchedNode) error {
		value := randomValue(largeValue)
		n.set("k", value)
		n.round()
		n.set("k", colliding(value))
		n.touch("k")
		n.round()
		return n.checkLatest()
	}},
	{"a write after a touch", "continuous.TouchedState", errWrongState.Error(), func(n *touchedNode) error {
		value := randomValue(largeValue)
		n.set("k", value)
		n.round()
		n.touch("k")
		n.set("k", colliding(value))
		n.round()
		return n.checkLatest()
	}},
	{"a key with the same hash", "continuous.Fingerprint", errWrongState.Error(), func(n *touchedNode) error {
		value := randomValue(largeValue)
		n.set("k", value)
		n.round()
		from := record.PeekBallot(n.states["k"])
		n.set("k", colliding(value))
		n.log.o.Uploads.Touched(ring.Hash([]byte("k")), []byte("other"), from, record.PeekBallot(n.states["k"]))
		n.round()
		return n.checkLatest()
	}},
	{"a proposal that was never chosen", "source.JoinByBallot", errWrongState.Error(), func(n *touchedNode) error {
		value := randomValue(largeValue)
		n.set("k", value)
		n.round()
		n.put("survivor", backup.LogHeader{}, backup.LogRecord{
			Key: []byte("k"), Value: propose("k", record.Record{Value: colliding(value)}),
		})
		n.touch("k")
		n.round()
		return n.checkLatest()
	}},
	{"a prune after an unexpected snapshot", "backup.LogReach", "has a gap", func(n *touchedNode) error {
		acrossACut(n)
		o := backup.PruneOptions{Keep: 1, Grace: time.Hour, Dependent: backup.LogPruner{}}
		_, err := backup.Prune(n.t.Context(), n.bucket, o)
		n.must(err)
		err = n.checkLatest()
		for _, end := range endings {
			name, failed := end(n)
			if failed == nil {
				failed = n.checkTail(name)
			}
			err = errors.Join(err, failed)
		}
		return err
	}},
	{"a value is lost before the tail", "continuous.Incomplete", "has a tail", func(n *touchedNode) error {
		n.remove(acrossACut(n))
		for _, end := range endings {
			if _, err := end(n); err == nil {
				return errors.New("a log without a value has a tail")
			}
		}
		p, got := n.open(), map[string][]byte{}
		_, err := p.Read(n.t.Context(), everyPartition, false, collect(got))
		if err != nil || p.Gap == nil || record.Check([]byte("after"), got["after"]) != nil {
			return fmt.Errorf("the gap is %v, and a key has %d bytes: %v", p.Gap, len(got["after"]), err)
		}
		return nil
	}},
	{"a value is lost after the tail", "continuous.TailListsValues", "seems resumable", func(n *touchedNode) error {
		values := acrossACut(n)
		var names []string
		for _, end := range endings {
			name, err := end(n)
			n.must(err)
			names = append(names, name)
		}
		n.remove(values)
		for _, name := range names {
			if !backup.IsDamage(backup.CheckResumable(n.t.Context(), n.bucket, name)) {
				return errors.New("a tail without a value seems resumable")
			}
			if err := n.checkTail(name); !errors.As(err, new(*source.DamagedTail)) {
				return fmt.Errorf("a tail without a value is read: %v", err)
			}
		}
		return nil
	}},
	{"an audit before the cut", "continuous.AuditsReferenced", "has a gap", func(n *touchedNode) error {
		n.remove(acrossACut(n))
		time.Sleep(Heartbeat)
		_ = n.tryRound() // it reports the loss, and repairs it
		return n.checkLatest()
	}},
	{"a touch after an audit", "continuous.AuditDistrusts", "has a gap", func(n *touchedNode) error {
		n.set("k", randomValue(largeValue))
		n.remove(n.round())
		time.Sleep(Heartbeat)
		_ = n.tryRound() // it reports the loss, and repairs it
		n.touch("k")
		n.round()
		return n.checkLatest()
	}},
	{"another bucket", "continuous.HandleDistrusts", "refers", func(n *touchedNode) error {
		return afterAChange(n, func() { n.bucket = &backup.Bucket{Bucket: memblob.OpenBucket(nil)} })
	}},
	{"another key", "continuous.KeyDistrusts", "refers", func(n *touchedNode) error {
		key, err := backup.NewKeyRing(randomValue(backup.KeySize))
		n.must(err)
		return afterAChange(n, func() { n.bucket = &backup.Bucket{Bucket: n.bucket.Bucket, Key: key} })
	}},
	{"a round that stalls", "continuous.Reach", "too far", func(n *touchedNode) error {
		key := "k"
		for n.partitionOf([]byte(key)) == n.partitionOf([]byte("slow")) {
			key += "k"
		}
		n.set(key, randomValue(largeValue))
		n.round()
		time.Sleep(maxValueAge - time.Minute)
		n.touch(key)
		n.set("slow", nil)
		n.stall = 9 * time.Minute
		_ = n.tryRound() // it must not upload
		n.stall = 0
		n.round()
		for _, o := range n.objects() {
			if o.header.Refers() && o.Time.Sub(o.header.References.Since) > backup.LogReach {
				return errors.New("a reference reaches too far for a prune")
			}
		}
		return n.checkLatest()
	}},
	{"a wrong reference", "source.MissingValue", "is read", func(n *touchedNode) error {
		n.set("k", randomValue(largeValue))
		values := n.round()
		ref := backup.ValueRef{Object: values.Time.UnixNano(), Ballot: record.PeekBallot(n.states["k"])}
		enc := propose("k", record.Record{Value: randomValue(largeValue)})
		n.put("n", backup.LogHeader{References: backup.LogReferences{Since: values.Time, Objects: 1}},
			backup.LogRecord{Key: []byte("k"), Value: enc[:record.HeadLen(enc)], Ref: ref})
		p := n.open()
		if err := n.expect(p.Read); !errors.Is(err, backup.ErrDamaged) {
			return fmt.Errorf("a touch of another value is read: %v", err)
		}
		done, err := p.Read(n.t.Context(), everyPartition, true, discard)
		if err = errors.Join(err, p.VerifyValues(n.t.Context())); len(done.Faults) != 1 || len(p.Faults) != 1 {
			return fmt.Errorf("a partial read finds %v, and a verification %v: %v", done.Faults, p.Faults, err)
		}
		return err
	}},
}

// put uploads an object with one record.
func (n *touchedNode) put(node string, h backup.LogHeader, r backup.LogRecord) {
	var object backup.LogBuilder
	h.Partitions, r.Read = 2, time.Now()
	object.AddRecord(int(n.partitionOf(r.Key)), r, 0)
	_, err := object.Put(n.t.Context(), n.bucket, "c", node, time.Now(), h)
	n.must(err)
}

// afterAChange fails if an object refers to one from before a change of the bucket.
func afterAChange(n *touchedNode, change func()) error {
	n.set("k", randomValue(largeValue))
	n.round()
	change()
	n.touch("k")
	_ = n.tryRound() // it notices the change only at its upload
	n.must(n.tryRound())
	listed, err := backup.ListLog(n.t.Context(), n.bucket, "c", time.Now().Add(-2*busyInterval))
	if n.must(err); len(listed) == 0 {
		return errors.New("the touch was not uploaded")
	}
	for _, o := range listed {
		h, err := backup.ReadLogHeader(n.t.Context(), n.bucket, o)
		if n.must(err); h.Refers() {
			return errors.New("an object refers to one from before the change")
		}
	}
	return nil
}

func TestTouchStories(t *testing.T) {
	for _, s := range touchStories {
		t.Run(s.name, func(t *testing.T) {
			if err := playTouches(t, s.play); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestMutantsOfTouches(t *testing.T) {
	for _, s := range touchStories {
		t.Run(s.mutant, func(t *testing.T) {
			mutant.Catch(t, s.symptom, func() error { return playTouches(t, s.play) }, s.mutant)
		})
	}
}

// An earlier release refuses these formats, and must do so for a tail before it reads any object.
func TestTouchesRaiseTheFormats(t *testing.T) {
	for touched, want := range map[bool][2]int{false: {1, 4}, true: {2, 6}} {
		err := playTouches(t, func(n *touchedNode) error {
			n.set("k", randomValue(largeValue))
			if n.round(); touched {
				n.touch("k")
			}
			last := n.round()
			name, err := n.hibernate()
			n.must(err)
			tail, err := backup.OpenTail(n.t.Context(), n.bucket, name)
			if n.must(err); last.header.Format != want[0] || tail.Format != want[1] {
				return fmt.Errorf("the object has format %d and the tail %d", last.header.Format, tail.Format)
			}
			return n.checkTail(name)
		})
		if err != nil {
			t.Errorf("touched %v: %v", touched, err)
		}
	}
}

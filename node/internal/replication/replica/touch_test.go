package replica

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"kai/node/internal/base/ring"
	"kai/node/internal/test/mutant"
	"kai/node/internal/wire/field"
	"kai/node/internal/wire/message"
	"kai/node/record"
)

// interrupted calls then after the next read of a head.
type interrupted struct {
	Storage
	then func()
}

func (s *interrupted) CopyHead(dst []byte, p ring.Partition, hash uint64, key []byte) ([]byte, int, bool, bool) {
	head, omitted, found, known := s.Storage.CopyHead(dst, p, hash, key)
	if then := s.then; then != nil {
		s.then = nil
		then()
	}
	return head, omitted, found, known
}

// checkTouchAfterARival stores another value after a touch has checked the first, and before it is staged.
func checkTouchAfterARival(d deferring) error {
	if err := d.fill(); err != nil {
		return err
	}
	accept := func(after time.Duration, fill byte) message.Request {
		var r record.Record
		record.View(stateAt(originKey, record.Value, time.Now().Add(after)), &r)
		r.Value = make([]byte, 10_000)
		r.Value[0] = fill
		return message.Request{Kind: message.Accept, Key: originKey, Record: record.Append(nil, originKey, &r)}
	}
	first, rival, touch := accept(time.Second, 1), accept(2*time.Second, 2), accept(3*time.Second, 1)
	field.SetTouch(&touch, record.PeekBallot(first.Record))
	touch.Record = touch.Record[:record.HeadLen(touch.Record)]
	if reply := <-d.start(first); reply.Status != message.OK {
		return fmt.Errorf("the first value gets %v", reply.Status)
	}
	d.storage = &interrupted{d.storage, func() { <-d.start(rival) }}
	<-d.start(touch)
	if reply := d.read(originKey); reply.Ballot != record.PeekBallot(rival.Record) {
		return errors.New("the touch has replaced another value")
	}
	return nil
}

func TestTouchAfterARival(t *testing.T) {
	if err := playDeferring(t, checkTouchAfterARival); err != nil {
		t.Error(err)
	}
}

func TestTouchMutant(t *testing.T) {
	play := func() error { return playDeferring(t, checkTouchAfterARival) }
	mutant.Catch(t, "replaced another value", play, "replica.TouchStillHeld")
}

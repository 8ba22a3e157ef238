package peer

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"kai/node/internal/test/mutant"
	"kai/node/internal/wire/message"
)

type testFloor struct{ atomic.Bool }

func (f *testFloor) Raised() bool { return f.Load() }
func (f *testFloor) Raise()       { f.Store(true) }

// released are the versions of release 0.3.0.
var released = [2]uint8{message.Oldest, floorVersion - 1}

// floorStories each raise a floor while a link is up.
var floorStories = map[string]func(*testing.T) error{
	"older server": func(t *testing.T) error {
		floor := new(testFloor)
		return mustPart(start(t, ClientOptions{Floor: floor}, ServerOptions{speak: released}, true), floor)
	},
	"older client": func(t *testing.T) error {
		floor := new(testFloor)
		return mustPart(start(t, ClientOptions{speak: released}, ServerOptions{Floor: floor}, true), floor)
	},
	"current peer": func(t *testing.T) error {
		mine, theirs := new(testFloor), new(testFloor)
		r := start(t, ClientOptions{Floor: mine}, ServerOptions{Floor: theirs}, true)
		time.Sleep(time.Second)
		if theirs.Raised() {
			return errors.New("the floor rose by itself")
		}
		mine.Raise()
		time.Sleep(time.Second)
		if !theirs.Raised() {
			return errors.New("the floor did not spread")
		}
		if !r.client.Healthy() || r.client.count.connects.Load() != 1 {
			return errors.New("the link broke")
		}
		return nil
	},
}

func mustPart(r *rig, floor Floor) error {
	floor.Raise()
	time.Sleep(10 * time.Second)
	if r.client.count.connects.Load() > 1 {
		return errors.New("the earlier release was admitted again")
	}
	if no := r.client.refusal.Load(); r.client.Healthy() || no == nil || no.Code != NoVersion {
		return errors.New("the earlier release kept its link")
	}
	return nil
}

func playFloor(t *testing.T, story string) (err error) {
	synctest.Test(t, func(t *testing.T) { err = floorStories[story](t) })
	return err
}

func TestFloor(t *testing.T) {
	for story := range floorStories {
		if err := playFloor(t, story); err != nil {
			t.Errorf("%s: %v", story, err)
		}
	}
}

func TestFloorMutants(t *testing.T) {
	for _, m := range []struct{ name, story, symptom string }{
		{"peer.FloorHandshake", "older server", "admitted again"},
		{"peer.FloorHandshake", "older client", "admitted again"},
		{"peer.FloorLinks", "older server", "kept its link"},
		{"peer.FloorLinks", "older client", "kept its link"},
		{"peer.FloorSpreads", "current peer", "did not spread"},
	} {
		t.Run(m.name, func(t *testing.T) {
			mutant.Catch(t, m.symptom, func() error { return playFloor(t, m.story) }, m.name)
		})
	}
}

package memcache

import (
	"fmt"
	"strings"
	"testing"
)

// A proxy drops its connection if a reply arrives while it is still sending the request.
func TestARefusalFollowsItsValue(t *testing.T) {
	value := strings.Repeat("v", 50_000)
	for name, request := range map[string]string{
		"too large":      setLine("k", value),
		"meta":           fmt.Sprintf("ms k %d\r\n%s\r\n", len(value), value),
		"expiry":         "set k 0 9 3\r\nabc\r\n",
		"bad flags":      "add k x 0 3\r\nabc\r\n",
		"binary":         requests(setFrame(opSet, "k", value)),
		"unknown opcode": requests(frame{opcode: 0x7f, value: value}),
	} {
		o := Options{Store: newModel(), MaxValueBytes: 1000}
		if early := play(NewServer(o), []byte(request[:len(request)-1]), 1000); early != "" {
			t.Errorf("%s: %q is sent before the last byte", name, early)
		}
		whole := play(NewServer(o), []byte(request+request), len(request))
		if split := play(NewServer(o), []byte(request+request), 7); whole == "" || split != whole {
			t.Errorf("%s: got %q, and %q in small reads", name, whole, split)
		}
	}
}

func TestAHugeValueIsRefusedAtOnce(t *testing.T) {
	for length, want := range map[int]string{maxLateRefusal: "", maxLateRefusal + 1: lineTooLarge} {
		if got := pipeline(NewServer(Options{Store: newModel()}), fmt.Sprint("set k 0 0 ", length)); got != want {
			t.Errorf("%d bytes: got %q, want %q", length, got, want)
		}
	}
}

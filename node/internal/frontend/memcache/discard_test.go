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

// Whatever is wrong with the length of a value, no part of the value runs as a command.
func TestAValueOfUnknownLengthEndsTheConnection(t *testing.T) {
	for line, want := range map[string]string{
		"set k 0 0 -1": lineBadFormat, "add k 0 0 None noreply": lineBadFormat, "cas k 0 0 12.0 7": lineBadFormat,
		"append k 0 0 4294967295": lineBadFormat, "ms k -1": lineBadFormat, "ms k": lineBadFormat,
		"set  0 0 20": lineError, "set a b c 0 0 20": lineError, // an empty key, and one with spaces
		"set my key 0 0 20": lineBadFormat, "set k 1 0 0 20": lineBadChunk, "ms my 1 20": lineInvalidFlag,
		"set k 0 0 2": lineBadChunk, "set k 0 0 2 noreply": lineBadChunk, "ms k 2 q": lineBadChunk, // too short
		"set k x 0 2 noreply": "",
	} {
		for _, readSize := range []int{1, 1000} {
			m := newModel()
			in := "set other 0 0 1\r\nx\r\n" + line + "\r\nvalue\r\ndelete other\r\nversion\r\n"
			if got := play(NewServer(Options{Store: m}), []byte(in), readSize); got != lineStored+want {
				t.Errorf("%s: got %q, want %q", line, got, lineStored+want)
			}
			if string(m.records["other"].Value) != "x" {
				t.Errorf("%s: the value has run as a command", line)
			}
		}
	}
}

package memcache

import (
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// Opcodes that tests name.
const (
	opGet, opSet, opAdd, opDelete, opIncr  = 0x00, 0x01, 0x02, 0x04, 0x05
	opFlush, opNoop, opVersion, opGetKQ    = 0x08, 0x0a, 0x0b, 0x0d
	opAppend, opStat, opSetQ, opQuitQ      = 0x0e, 0x10, 0x11, 0x17
	opFlushQ, opTouch, opGatKQ, opSASLAuth = 0x18, 0x1c, 0x24, 0x21
)

// frame is a binary request or reply.
type frame struct {
	opcode             byte
	status             binaryStatus
	opaque             uint32
	cas                uint64
	extras, key, value string
}

// words encodes 32-bit extras.
func words(numbers ...uint32) string {
	encoded, _ := binary.Append(nil, binary.BigEndian, numbers)
	return string(encoded)
}

func setFrame(opcode byte, key, value string) frame {
	return frame{opcode: opcode, extras: words(0, 0), key: key, value: value}
}

// requests encodes frames and numbers their opaques from 0.
func requests(frames ...frame) string {
	var b []byte
	for i, f := range frames {
		b = binary.BigEndian.AppendUint16(append(b, magicRequest, f.opcode), uint16(len(f.key)))
		b = append(b, byte(len(f.extras)), 0, 0, 0)
		b = append(b, words(uint32(len(f.extras)+len(f.key)+len(f.value)), uint32(i))...)
		b = append(binary.BigEndian.AppendUint64(b, f.cas), f.extras+f.key+f.value...)
	}
	return string(b)
}

// parseFrames decodes replies, and fails unless out is a sequence of complete ones.
func parseFrames(t testing.TB, out string) (frames []frame) {
	t.Helper()
	for out != "" {
		h := []byte(out[:min(len(out), headerBytes)])
		if len(h) < headerBytes || h[0] != magicReply || h[5] != 0 || h[6] != 0 {
			t.Fatalf("bad header %x", h)
		}
		keyAt := headerBytes + int(h[4])
		valueAt, end := keyAt+int(binary.BigEndian.Uint16(h[2:])), headerBytes+int(binary.BigEndian.Uint32(h[8:]))
		if valueAt > end || end > len(out) {
			t.Fatalf("bad lengths in header %x", h)
		}
		frames = append(frames, frame{
			opcode: h[1], status: binaryStatus(h[7]),
			opaque: binary.BigEndian.Uint32(h[12:]), cas: binary.BigEndian.Uint64(h[16:]),
			extras: out[headerBytes:keyAt], key: out[keyAt:valueAt], value: out[valueAt:end],
		})
		out = out[end:]
	}
	return frames
}

// talkBinary sends in, then a quiet quit, and returns the replies.
func talkBinary(t testing.TB, addr, in string) []frame {
	t.Helper()
	nc := dial(t, addr)
	defer nc.Close()
	go io.WriteString(nc, in+requests(frame{opcode: opQuitQ}))
	out, _ := io.ReadAll(nc) // a reset ends it too
	return parseFrames(t, string(out))
}

// normalFrames hides the values of tokens, and the version.
func normalFrames(frames []frame) []frame {
	for i := range frames {
		if frames[i].cas = min(frames[i].cas, 1); frames[i].opcode == opVersion {
			frames[i].value = ""
		}
	}
	return frames
}

// binaryEdges are requests that the random conversations do not make.
func binaryEdges() []string {
	return []string{
		requests(frame{opcode: opNoop}, frame{opcode: opVersion}, frame{opcode: 0x07}, frame{opcode: opNoop}),
		requests(frame{opcode: 0x7f, value: "discarded"}, frame{opcode: 0x20}, frame{opcode: opNoop}),
		requests(frame{opcode: opSASLAuth, key: "PLAIN", value: "\x00user\x00secret"}, frame{opcode: opNoop}),
		requests(setFrame(opSet, " \r\n\x00", ""), frame{opcode: opGetKQ, key: " \r\n\x00"}),
		requests(setFrame(opSet, longKey[1:], "1"), frame{opcode: opGet, key: longKey[1:]}),
		requests(setFrame(opSet, "a", strings.Repeat("x", 70_000)), frame{opcode: opGetKQ, key: "a"}),
		requests(setFrame(opSetQ, "b", strings.Repeat("x", 3_000_000)), frame{opcode: opNoop}),
		requests(frame{opcode: opStat, key: "nosuch"}, frame{opcode: opStat, key: "reset"}),
		requests(frame{opcode: opStat, key: "detail off"}, frame{opcode: opStat, key: "sizes"}),
		requests(setFrame(opSet, "a", "1"), frame{opcode: opFlushQ}, frame{opcode: opGet, key: "a"}),
		requests(setFrame(opSet, "a", "1"), frame{opcode: opFlush, extras: words(0)}, frame{opcode: opGet, key: "a"}),
		// Each of these ends the connection.
		requests(frame{opcode: opGet, key: longKey}),
		requests(frame{opcode: opGet}),
		requests(frame{opcode: opGet, key: "a", extras: words(0)}),
		requests(frame{opcode: opSet, key: "a", value: "1"}),
		requests(frame{opcode: opDelete, key: "a", value: "1"}),
		requests(frame{opcode: opNoop, key: "a"}),
		requests(frame{opcode: opFlush, extras: words(0, 0)}),
		"\x80\x00\x00\x02" + words(0, 1, 0, 0, 0) + "ab", // a key that is longer than the body
	}
}

func TestBinarySameAsMemcached(t *testing.T) {
	theirs, ours := memcached(t), compared(t)
	for _, in := range binaryEdges() {
		got, want := normalFrames(talkBinary(t, ours, in)), normalFrames(talkBinary(t, theirs, in))
		if len(got) == 0 || !slices.Equal(got, want) {
			t.Errorf("sent %.200q\n     kai %.200q\nmemcached %.200q", in, fmt.Sprint(got), fmt.Sprint(want))
		}
	}
}

// TestRandomBinarySameAsMemcached sends both servers the same random pipelines. A token of 1 stands for the one that
// the key has on that server before the pipeline.
func TestRandomBinarySameAsMemcached(t *testing.T) {
	theirs, ours := memcached(t), compared(t)
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	for round := range 300 {
		key := fmt.Sprintf("b \n%d-%d", seed, round/3)
		in := make([]frame, 1+rnd.IntN(12))
		for i := range in {
			in[i] = randomFrame(rnd, key, round/3%2 == 0)
		}
		send := func(addr string) []frame {
			token := talkBinary(t, addr, requests(frame{opcode: opGet, key: key}))[0].cas
			own := slices.Clone(in)
			for i := range own {
				if own[i].cas == 1 {
					own[i].cas = token
				}
			}
			return normalFrames(talkBinary(t, addr, requests(own...)))
		}
		if got, want := send(ours), send(theirs); !slices.Equal(got, want) {
			t.Fatalf("round %d sent %#v\n     kai %#v\nmemcached %#v", round, in, got, want)
		}
	}
}

// randomFrame makes a well-formed operation. A counter is read only by incr and decr, because memcached pads a shorter
// number only while no reply refers to it.
func randomFrame(rnd *rand.Rand, key string, counter bool) frame {
	pick := func(of ...uint32) uint32 { return of[rnd.IntN(len(of))] }
	f := frame{key: key, cas: []uint64{0, 0, 0, 1, math.MaxUint64}[rnd.IntN(5)]}
	exptime := pick(0, 1000, 2592001)
	switch n := rnd.IntN(8); {
	case n < 2:
		f.opcode, f.extras = byte(pick(0x01, 0x02, 0x03, 0x11, 0x12, 0x13)), words(rnd.Uint32(), exptime)
		f.value = []string{"", "9", "100", "x\r\n"}[rnd.IntN(4)]
	case n == 2:
		f.opcode = byte(pick(0x04, 0x14))
	case counter:
		f.opcode = byte(pick(0x05, 0x06, 0x15, 0x16))
		f.extras = words(pick(0, math.MaxUint32), pick(0, 1, 95), pick(0, 1), 7, pick(exptime, noVivify))
	case n == 3:
		f.opcode, f.value = byte(pick(0x0e, 0x0f, 0x19, 0x1a)), "ab"
	case n == 4:
		f.opcode, f.extras = byte(pick(0x1c, 0x1d, 0x1e, 0x23, 0x24)), words(exptime)
	default:
		f.opcode = byte(pick(0x00, 0x09, 0x0c, 0x0d))
	}
	return f
}
